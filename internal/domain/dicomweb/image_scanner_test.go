package dicomweb

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// testImage has the id that Orthanc gives an image with the identifiers of testDataset.
var testImage = Image{
	ID: "952e894d-e5e12c99-5d875580-f221c266-c69a0019", Study: "ce42f924-f6020bea-aa810144-6941b6f0-88331094", UID: "1.2.3.1.1", StudyUID: "1.2.3", SeriesUID: "1.2.3.1",
}

// encoding is a transfer syntax.
type encoding struct {
	order    binary.AppendByteOrder
	explicit bool
}

var (
	explicitLittle = encoding{binary.LittleEndian, true}
	implicitLittle = encoding{binary.LittleEndian, false}
	explicitBig    = encoding{binary.BigEndian, true}
)

func (e encoding) header(tag uint32, vr string, length uint32) string {
	header := e.order.AppendUint16(e.order.AppendUint16(nil, uint16(tag>>16)), uint16(tag))
	switch {
	case !e.explicit || vr == "":
		return string(e.order.AppendUint32(header, length))
	case vr == "SQ" || vr == "UN" || vr == "OB":
		return string(e.order.AppendUint32(append(header, vr+"\x00\x00"...), length))
	}
	return string(e.order.AppendUint16(append(header, vr...), uint16(length)))
}

func (e encoding) element(tag uint32, vr, value string) string {
	value += strings.Repeat("\x00", len(value)%2)
	return e.header(tag, vr, uint32(len(value))) + value
}

// sequence returns a sequence of undefined length, whose one item has the identifiers of another image.
func (e encoding) sequence(tag uint32, vr string, inner encoding) string {
	const tagItemEnd = 0xFFFE_E00D
	return e.header(tag, vr, undefinedLength) + inner.header(tagItem, "", undefinedLength) +
		inner.element(tagPatientID, "LO", "other") + inner.element(tagSeriesUID, "UI", "9.9") +
		inner.header(tagItemEnd, "", 0) + inner.header(tagSequenceEnd, "", 0)
}

func (e encoding) testDataset(patient, beforePatient string) string {
	return e.element(tagInstanceUID, "UI", testImage.UID) + beforePatient + e.element(tagPatientID, "LO", patient) +
		e.element(tagStudyUID, "UI", "1.2.3") + e.element(tagSeriesUID, "UI", "1.2.3.1") + e.element(0x7FE0_0010, "OB", strings.Repeat("x", 200))
}

// withMeta adds file meta information that names a wrong UID, as that of some real files does.
func withMeta(syntax, dataset string) string {
	return strings.Repeat("\x00", preambleLength) + "DICM" + explicitLittle.element(tagMetaInstanceUID, "UI", "7.7") +
		explicitLittle.element(tagTransferSyntax, "UI", syntax) + dataset
}

func deflate(dataset string) string {
	var deflated bytes.Buffer
	compressor, _ := flate.NewWriter(&deflated, flate.BestSpeed)
	compressor.Write([]byte(dataset))
	compressor.Close()
	return withMeta(deflatedSyntax, deflated.String())
}

func scanFiles(pieceSize int, files ...string) []Image {
	var body []byte
	for _, file := range files {
		body = fmt.Appendf(body, "--edge\r\nContent-Type: application/dicom\r\nContent-Length: %d\r\n\r\n%s\r\n", len(file), file)
	}
	scanner := NewImageScanner(multipartType)
	for piece := range slices.Chunk(append(body, "--edge--"...), pieceSize) {
		scanner.Write(piece)
	}
	return scanner.Images()
}

// The tests of package plugin compare the ids of real files with those of a real Orthanc.
func TestImageScanner_DerivesOrthancsID(t *testing.T) {
	noise := make([]byte, 5*parseStep) // It cannot be compressed, so its dataset takes several attempts.
	rand.NewChaCha8([32]byte{}).Read(noise)
	for name, file := range map[string]string{
		"explicit VR":     withMeta("1.2.840.10008.1.2.1", explicitLittle.testDataset("P1", explicitLittle.sequence(0x0008_1140, "SQ", explicitLittle))),
		"implicit VR":     withMeta("1.2.840.10008.1.2", implicitLittle.testDataset("P1", implicitLittle.sequence(0x0008_1140, "SQ", implicitLittle))),
		"big endian":      withMeta("1.2.840.10008.1.2.2", explicitBig.testDataset("P1", explicitBig.sequence(0x0008_1140, "SQ", explicitBig))),
		"an unknown VR":   withMeta("1.2.840.10008.1.2.1", explicitLittle.testDataset("P1", explicitLittle.sequence(0x0009_1000, "UN", implicitLittle))),
		"deflated":        deflate(explicitLittle.testDataset("P1", "")),
		"deflated noise":  deflate(explicitLittle.testDataset("P1", explicitLittle.element(0x0009_1000, "OB", string(noise)))),
		"no preamble":     implicitLittle.testDataset("P1  ", ""),
		"a large element": withMeta("1.2.840.10008.1.2.1", explicitLittle.testDataset("P1", explicitLittle.element(0x0009_1000, "OB", strings.Repeat("x", 20_000)))),
	} {
		for _, size := range []int{1, 100, 1 << 20} {
			if got := scanFiles(size, file, file); !slices.Equal(got, []Image{testImage, testImage}) {
				t.Errorf("%s, in pieces of %d: %+v", name, size, got)
			}
		}
	}
}

func TestImageScanner_SaysWhenItIsUncertain(t *testing.T) {
	patient, regular := explicitLittle.element(tagPatientID, "LO", "P1"), explicitLittle.testDataset("P1", "")
	series, uid := explicitLittle.element(tagSeriesUID, "UI", "1.2.3.1"), explicitLittle.element(tagInstanceUID, "UI", testImage.UID)
	for name, c := range map[string]struct{ file, uid string }{
		"a late patient ID":        {strings.NewReplacer(patient, "", series, series+patient).Replace(regular), testImage.UID},
		"a repeated patient ID":    {explicitLittle.testDataset("P2", patient), testImage.UID},
		"a repeated UID":           {explicitLittle.testDataset("P1", explicitLittle.element(tagInstanceUID, "UI", "9.9")), testImage.UID},
		"a UID with spaces":        {strings.Replace(regular, uid, explicitLittle.element(tagInstanceUID, "UI", " 1.2.3. 1.1"), 1), testImage.UID},
		"a patient ID in Cyrillic": {explicitLittle.testDataset("\xb0\xb1", ""), testImage.UID},
		"two patient IDs":          {explicitLittle.testDataset(`a\b`, ""), testImage.UID},
		"a very long patient ID":   {explicitLittle.testDataset("P1"+strings.Repeat(" ", maxValueLength)+"x", ""), testImage.UID},
		"a damaged dataset":        {withMeta("1.2.840.10008.1.2.1", "damaged, and longer"), "7.7"},
		"no DICOM file":            {"text", ""},
	} {
		got := scanFiles(1<<16, c.file, explicitLittle.testDataset("P1", ""))
		if len(got) != 2 || !got[0].Uncertain || got[0].UID != c.uid || got[1] != testImage {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestImageScanner_KeepsNothingOfALargeHeader(t *testing.T) {
	for name, header := range map[string]string{
		"one value":      explicitLittle.element(0x0009_1000, "OB", strings.Repeat("x", 5<<20)),
		"many sequences": strings.Repeat(explicitLittle.sequence(0x0008_1140, "SQ", explicitLittle), 100_000),
	} {
		scanner := NewImageScanner(multipartType)
		for piece := range slices.Chunk([]byte(multipartUpload(explicitLittle.testDataset("P1", header))), 32<<10-1) {
			scanner.Write(piece)
		}
		if got, kept := scanner.Images(), cap(scanner.head.buffer); !slices.Equal(got, []Image{testImage}) || kept > 4*parseStep {
			t.Errorf("%s: %+v, with a buffer of %d bytes", name, got, kept)
		}
	}
}

func TestImageScanner_NamesNoStudyWithoutItsUID(t *testing.T) {
	regular := explicitLittle.testDataset("P1", "")
	beforeStudy, _, _ := strings.Cut(regular, explicitLittle.element(tagStudyUID, "UI", "1.2.3"))
	for name, file := range map[string]string{
		"a file that ends early":  withMeta("1.2.840.10008.1.2.1", beforeStudy),
		"a length beyond the end": explicitLittle.testDataset("P1", explicitLittle.header(0x0009_1000, "OB", 1<<31)),
		"a large deflated header": deflate(explicitLittle.testDataset("P1", explicitLittle.element(0x0009_1000, "OB", strings.Repeat("x", maxDeflatedHead)))),
	} {
		got := scanFiles(1<<16, file, regular)
		if len(got) != 2 || got[0].Study != "" || !got[0].Uncertain || got[0].UID != testImage.UID || got[1] != testImage {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func FuzzImageScanner(f *testing.F) {
	f.Add(withMeta("1.2.840.10008.1.2.1", explicitLittle.testDataset("P1", explicitLittle.sequence(0x0009_1000, "UN", implicitLittle))))
	f.Add(withMeta(deflatedSyntax, "\x01\x02"))
	f.Add(explicitBig.testDataset("\xfc", ""))
	f.Fuzz(func(t *testing.T, file string) {
		whole, pieces := scanFiles(1<<20, "x"+file, file+"x"), scanFiles(7, "x"+file, file+"x")
		if len(whole) != 2 || !slices.Equal(whole, pieces) {
			t.Errorf("%+v, but in pieces %+v", whole, pieces)
		}
	})
}

// BenchmarkImageScanner scans a CT study of 300 images of 0.5 MB, in the pieces that the proxy reads.
func BenchmarkImageScanner(b *testing.B) {
	header := strings.Repeat(explicitLittle.element(0x0009_1000, "LO", "a value of a usual size"), 80)
	file := withMeta("1.2.840.10008.1.2.1", explicitLittle.testDataset("P1", header)+strings.Repeat("x", 512<<10))
	body := []byte(multipartUpload(slices.Repeat([]string{file}, 300)...))
	b.ReportAllocs()
	for b.Loop() {
		scanner := NewImageScanner(multipartType)
		for piece := range slices.Chunk(body, 32<<10) {
			scanner.Write(piece)
		}
	}
}
