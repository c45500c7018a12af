package dicomweb

import (
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
)

const (
	storedItem    = `{"00081150":{"vr":"UI","Value":["1.2.840.10008.5.1.4.1.1.2"]},"00081155":{"vr":"UI","Value":["1.2.3"]}}`
	failedItem    = `{"00081155":{"vr":"UI","Value":["1.2.4"]},"00081197":{"vr":"US","Value":[42752]}}`
	multipartType = "multipart/related; type=\"application/dicom\"; boundary=edge"
)

// stowResponse returns a STOW-RS response in JSON with the given stored and failed items.
func stowResponse(stored, failed string) string {
	return `{"00081190":{"vr":"UR","Value":["http://x/\\"00081197\\""]},"00081199":{"vr":"SQ","Value":[` + stored + `]},"00081198":{"vr":"SQ","Value":[` + failed + `]}}`
}

// sampleResponses are STOW-RS responses of real archives, each with its source, and some edge
// cases.
var sampleResponses = map[string]struct {
	text                   string
	stored, failed, reason int
	hadAll                 bool
}{
	// Orthanc 1.10.1 with orthanc-dicomweb 1.7, for two instances. The response is the same for
	// duplicates.
	"Orthanc, JSON": {
		text: `{ "00080005" : { "Value" : [ "ISO_IR 100" ], "vr" : "CS" }, "00081190" : { "Value" : [ "http://x/dicom-web/studies/1.2.9" ], "vr" : "UR" },
			"00081198" : { "vr" : "SQ" }, "00081199" : { "Value" : [
				{ "00081150" : { "Value" : [ "1.2.840.10008.5.1.4.1.1.7" ], "vr" : "UI" }, "00081155" : { "Value" : [ "1.2.9.1.1" ], "vr" : "UI" } },
				{ "00081150" : { "Value" : [ "1.2.840.10008.5.1.4.1.1.7" ], "vr" : "UI" }, "00081155" : { "Value" : [ "1.2.9.1.2" ], "vr" : "UI" } } ], "vr" : "SQ" } }`,
		stored: 2,
	},
	// The same Orthanc, asked to store instances of another study than the path names.
	"Orthanc, XML, with an empty Value beside each Item": {
		text: `<?xml version="1.0" encoding="utf-8"?><NativeDicomModel xmlns="http://dicom.nema.org/PS3.19/models/NativeDICOM">
			<DicomAttribute tag="00080005" vr="CS" keyword="SpecificCharacterSet"><Value number="1">ISO_IR 100</Value></DicomAttribute>
			<DicomAttribute tag="00081198" vr="SQ" keyword="FailedSOPSequence">
			<Item number="1"><DicomAttribute tag="00081155" vr="UI" keyword="ReferencedSOPInstanceUID"><Value number="1">1.2.9.1.1</Value></DicomAttribute>
			<DicomAttribute tag="00081197" vr="US" keyword="FailureReason"><Value number="1">272</Value></DicomAttribute></Item><Value number="1" />
			<Item number="2"><DicomAttribute tag="00081155" vr="UI" keyword="ReferencedSOPInstanceUID"><Value number="1">1.2.9.1.2</Value></DicomAttribute>
			<DicomAttribute tag="00081197" vr="US" keyword="FailureReason"><Value number="1">272</Value></DicomAttribute></Item><Value number="2" />
			</DicomAttribute><DicomAttribute tag="00081199" vr="SQ" keyword="ReferencedSOPSequence" /></NativeDicomModel>`,
		failed: 2, reason: 0x0110,
	},
	// learn.microsoft.com, DICOM Conformance Statement v2, Store response payload.
	"Azure, with a warning that has a list of its own": {
		text: `{"00081190":{"vr":"UR","Value":["http://localhost/studies/d0"]},"00081198":{"vr":"SQ","Value":[{"00081150":{"vr":"UI","Value":["cd"]},"00081155":{"vr":"UI","Value":["22"]},"00081197":{"vr":"US","Value":[43265]}}]},
			"00081199":{"vr":"SQ","Value":[{"00081155":{"vr":"UI","Value":["4a"]},"00081196":{"vr":"US","Value":[1]},
			"00741048":{"vr":"SQ","Value":[{"00000902":{"vr":"LO","Value":["DICOM100: (0008,0020) - Content \\"NotAValidDate\\" does not validate VR DA"]}},{"00000902":{"vr":"LO","Value":["{"]}}]}}]}}`,
		stored: 1, failed: 1, reason: 0xA901,
	},
	// The same page, Store failure reason codes: 45070.
	"Azure, has it already": {
		text:   `{"00081198":{"vr":"SQ","Value":[{"00081155":{"vr":"UI","Value":["22"]},"00081197":{"vr":"US","Value":[45070]}}]}}`,
		failed: 1, reason: ReasonDuplicateAzure, hadAll: true,
	},
	// cloud.google.com/healthcare-api/docs/how-tos/dicomweb, Store DICOM data.
	"Google": {
		text: `<NativeDicomModel><DicomAttribute tag="00081190" vr="UR" keyword="RetrieveURL"><Value number="1">https://healthcare.googleapis.com/v1/</Value></DicomAttribute>
			<DicomAttribute tag="00081199" vr="SQ" keyword="ReferencedSOPSequence"><Item number="1"><DicomAttribute tag="00081155" vr="UI" keyword="ReferencedSOPInstanceUID"><Value number="1">1.2</Value></DicomAttribute></Item></DicomAttribute></NativeDicomModel>`,
		stored: 1,
	},
	// github.com/dcm4che/dcm4chee-arc-light, StowRS.java: a part that is no DICOM has no UID.
	"dcm4chee, a failure without a UID": {
		text:   `{"00000902":{"vr":"LO","Value":["Not a DICOM Stream"]},"00081198":{"vr":"SQ","Value":[{"00081197":{"vr":"US","Value":[49152]}}]},"00081199":{"vr":"SQ","Value":[` + storedItem + "," + storedItem + `]}}`,
		stored: 2, failed: 1, reason: 0xC000,
	},
	// github.com/OsiriX-Foundation/KheopsAuthorization, AuthorizationManager.java.
	"Kheops, other failures": {
		text:   `{"00081199":{"vr":"SQ","Value":[` + storedItem + "," + storedItem + `]},"0008119A":{"vr":"SQ","Value":[{"00041500":{"vr":"CS","Value":["A"]},"00081197":{"vr":"US","Value":[272]}}]}}`,
		stored: 2, failed: 1, reason: 0x0110,
	},
	// github.com/DICOMcloud/DICOMcloud, issue 43: the list has another tag.
	"DICOMcloud": {
		text:   `{"0008114A":{"vr":"SQ","Value":[` + storedItem + `]}}`,
		stored: 1,
	},
	// PS3.18, I.1: the original attributes of a modified instance may also contain references.
	"original attributes": {
		text: `{"00081199":{"vr":"SQ","Value":[{"04000561":{"vr":"SQ","Value":[{"04000550":{"vr":"SQ","Value":[` + failedItem + `]}}]},"00081155":{"vr":"UI","Value":["1.2"]}}]}}`, stored: 1,
	},
	// XML 1.0, 2.3 and 2.5. Python's quoteattr, for example, writes such values.
	"XML with single quotes": {
		text: `<!-- it's "here" --><NativeDicomModel><DicomAttribute tag='00081198' vr='SQ'><Item number='1'><DicomAttribute vr='US' tag='00081197'><Value number='1'>
			273 </Value></DicomAttribute></Item></DicomAttribute><DicomAttribute tag='00081199' vr='SQ'><Item number='1'><DicomAttribute tag='00081155' vr='UI'/></Item></DicomAttribute></NativeDicomModel>`,
		stored: 1, failed: 1, reason: ReasonDuplicate, hadAll: true,
	},
	"a list in an array, and reasons of two kinds": {
		text:   "[" + stowResponse(storedItem, strings.ReplaceAll(failedItem, "42752", "273")+","+failedItem+","+strings.ReplaceAll(failedItem, "42752", "290")) + "]",
		stored: 1, failed: 3, reason: 0xA700,
	},
	"failures without a reason": {text: stowResponse("", storedItem), failed: 1},
	"lists that are empty":      {text: `{"00081199":{"vr":"SQ","Value":[]},"0008119A":{"vr":"SQ","Value":[{}]}}`},
	"a text":                    {text: "stored"},
}

// contentEncodings are the supported encodings of a response (RFC 9110, 8.4.1), with their
// compressors.
var contentEncodings = map[string]struct {
	name     string
	compress func(io.Writer) io.WriteCloser
}{
	"gzip":             {"gzip", func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) }},
	"zlib":             {"deflate", func(w io.Writer) io.WriteCloser { return zlib.NewWriter(w) }},
	"deflate, no more": {"Deflate", func(w io.Writer) io.WriteCloser { z, _ := flate.NewWriter(w, 6); return z }},
}

func compressWith(pack func(io.Writer) io.WriteCloser, text string) string {
	var b strings.Builder
	w := pack(&b)
	_, _ = io.WriteString(w, text)
	_ = w.Close()
	return b.String()
}

// parseInPieces feeds a response to a StoreResult in pieces of the given size.
func parseInPieces(coding, text string, size int) *StoreResult {
	v := NewStoreResult(coding)
	for piece := range slices.Chunk([]byte(text), size) {
		v.Feed(piece)
		clear(piece) // The caller may reuse its buffer.
	}
	return v.Finish()
}

func TestStoreResult_CountsInstancesInRealResponses(t *testing.T) {
	for name, c := range sampleResponses {
		check := func(variant string, v *StoreResult) {
			if v == nil || v.Stored != c.stored || v.Failed != c.failed || v.Reason != c.reason || v.OnlyDuplicatesFailed() != c.hadAll {
				t.Errorf("%s, %s: %+v", name, variant, v)
			}
		}
		for _, size := range []int{1, 2, 3, 7, 64, 4096} {
			check(fmt.Sprintf("in pieces of %d", size), parseInPieces("", c.text, size))
			for variant, coding := range contentEncodings {
				check(fmt.Sprintf("%s in pieces of %d", variant, size), parseInPieces(coding.name, compressWith(coding.compress, c.text), size))
			}
		}
	}
}

func TestStoreResult_IsNilForAnUnreadableResponse(t *testing.T) {
	whole := compressWith(contentEncodings["gzip"].compress, stowResponse(storedItem, ""))
	for name, c := range map[string]struct{ coding, text string }{
		"an unknown coding": {"br", "x"},
		"two codings":       {"gzip, gzip", whole},
		"not packed":        {"gzip", stowResponse(storedItem, "")},
		"cut off":           {"gzip", whole[:len(whole)-5]},
		"without an end":    {"gzip", compressWith(contentEncodings["gzip"].compress, strings.Repeat(" ", maxDecompressedBytes+1))},
	} {
		if v := NewStoreResult(c.coding); v != nil {
			if v = parseInPieces(c.coding, c.text, 512); v != nil {
				t.Errorf("%s: %+v", name, v)
			}
		}
	}
	if v := parseInPieces("gzip", "", 1); v == nil || v.Stored != 0 {
		t.Errorf("nothing at all: %+v", v)
	}
}

// An archive may report one failure in two lists, or with several reasons.
func TestStoreResult_CountsNoMoreInstancesThanWereSent(t *testing.T) {
	v := parseInPieces("", stowResponse(storedItem+","+storedItem, failedItem+","+failedItem), 64)
	if v.Reconcile(3); v.Stored != 2 || v.Failed != 1 || v.Unconfirmed != 0 {
		t.Errorf("%+v", v)
	}
	if v.Reconcile(4); v.Unconfirmed != 1 || v.OnlyDuplicatesFailed() {
		t.Errorf("%+v", v)
	}
}

// The parser must handle any input, give the same result for any piece size, and allocate nothing.
func TestStoreResult_SurvivesMalformedInput(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // a fixed seed makes the test reproducible
	names := slices.Sorted(maps.Keys(sampleResponses))
	var size int
	for range 3000 {
		text := []byte(sampleResponses[names[rng.IntN(len(names))]].text)
		for range rng.IntN(8) {
			switch at := rng.IntN(len(text)); rng.IntN(4) {
			case 0:
				text[at] = `{}[]<>/"'\!?0:`[rng.IntN(14)]
			case 1:
				text = slices.Delete(text, at, min(len(text)-1, at+rng.IntN(40)))
			case 2:
				text = slices.Insert(text, at, text[at:min(len(text), at+rng.IntN(200))]...)
			case 3:
				text = text[:at+1]
			}
		}
		once, pieces := parseInPieces("", string(text), len(text)), parseInPieces("", string(text), 1+rng.IntN(9))
		if !reflect.DeepEqual(once, pieces) || once.Stored < 0 || once.Failed < once.Duplicates || once.Reason > 10<<16 {
			t.Fatalf("%s\n%+v\n%+v", text, once, pieces)
		}
		for _, coding := range contentEncodings {
			parseInPieces(coding.name, string(text), 1+rng.IntN(99))
		}
		size += len(text)
	}
	long := []byte(strings.Repeat(storedItem+failedItem, 100))
	v := NewStoreResult("")
	if n := testing.AllocsPerRun(10, func() { v.Feed(long) }); n > 0 {
		t.Errorf("%v allocations for 200 instances", n)
	}
}

func TestStoreResult_NamesEachInstance(t *testing.T) {
	for sample, want := range map[string][]StoreItem{
		sampleResponses["Orthanc, JSON"].text:                                                                                               {{UID: "1.2.9.1.1"}, {UID: "1.2.9.1.2"}},
		sampleResponses["Orthanc, XML, with an empty Value beside each Item"].text:                                                          {{"1.2.9.1.1", true, 272}, {"1.2.9.1.2", true, 272}},
		sampleResponses["Azure, with a warning that has a list of its own"].text:                                                            {{"22", true, 43265}, {UID: "4a"}},
		stowResponse(strings.Replace(storedItem, "1.2.3", `1.2.3\u0000`, 1), `{"00081155":{"vr":"UI"},"00081197":{"vr":"US","Value":[1]}}`): {{UID: "1.2.3"}},
	} {
		var got []StoreItem
		result := NewStoreResult("")
		result.OnItem = func(item StoreItem) { got = append(got, item) }
		for i := range len(sample) {
			result.Feed([]byte{sample[i]})
		}
		if !slices.Equal(got, want) {
			t.Errorf("%+v, want %+v", got, want)
		}
	}
}

func TestStoreResult_AFailureOutranksAConfirmation(t *testing.T) {
	v := parseInPieces("", stowResponse(storedItem+","+storedItem, failedItem), 64)
	if v.Reconcile(2); v.Stored != 1 || v.Failed != 1 {
		t.Errorf("%+v", v)
	}
}

func TestStoreResult_SOPInstanceUIDNamesAnItemWithoutAReference(t *testing.T) {
	const own, referenced = `"00080018":{"vr":"UI","Value":["1.8"]}`, `"00081155":{"vr":"UI","Value":["1.5"]}`
	for response, want := range map[string][]StoreItem{
		stowResponse(`{`+own+`}`, ""):                                         {{UID: "1.8"}},
		stowResponse("", `{`+own+`}`):                                         {{UID: "1.8", Failed: true}},
		stowResponse(`{`+own+`,`+referenced+`},{`+referenced+`,`+own+`}`, ""): {{UID: "1.5"}, {UID: "1.5"}},
		stowResponse(`{"04000561":{"vr":"SQ","Value":[{`+own+`}]}}`, ""):      nil,
		`{` + own + `}`: nil,
		`{"00081199":{"vr":"SQ"},"00081140":{"vr":"SQ","Value":[{` + own + `}]}}`: nil,
		`{"00081199":{"vr":"SQ"},"rejected items":{"Value":[{` + own + `}]}}`:     nil,
		`{"0008119A":{"vr":"SQ","Value":[{` + own + `}]}}`:                        nil,
		`<NativeDicomModel><DicomAttribute tag="00081199" vr="SQ"><Item number="1"><DicomAttribute tag="00080018" vr="UI">
			<Value number="1">1.8</Value></DicomAttribute></Item></DicomAttribute></NativeDicomModel>`: {{UID: "1.8"}},
	} {
		var got []StoreItem
		result := &StoreResult{OnItem: func(item StoreItem) { got = append(got, item) }}
		result.Feed([]byte(response))
		counted := parseInPieces("", response, 1)
		if !slices.Equal(got, want) || counted.Stored+counted.Failed != len(want) {
			t.Errorf("%s: %+v, want %+v; counted %+v", response, got, want, counted)
		}
	}
}

func FuzzStoreResult(f *testing.F) {
	for _, sample := range sampleResponses {
		f.Add(sample.text, uint8(0), uint8(2))
	}
	f.Fuzz(func(t *testing.T, response string, size, sent uint8) {
		parse := func(pieceSize int) (counts [5]int, items []StoreItem) {
			r := NewStoreResult("")
			r.OnItem = func(item StoreItem) { items = append(items, item) }
			for piece := range slices.Chunk([]byte(response), pieceSize) {
				r.Feed(piece)
			}
			r.Finish().Reconcile(int(sent))
			if r.Duplicates > r.Failed || r.Stored+r.Failed+r.Unconfirmed < int(sent) {
				t.Errorf("of %d images: %+v", sent, r)
			}
			if r.Stored < int(sent) && !r.IsFailure(http.StatusOK) {
				t.Errorf("%d of %d images are stored, which is no failure", r.Stored, sent)
			}
			return [...]int{r.Stored, r.Failed, r.Duplicates, r.Unconfirmed, r.Reason}, items
		}
		counts, items := parse(len(response) + 1)
		if inPieces, itemsInPieces := parse(int(size) + 1); inPieces != counts || !slices.Equal(itemsInPieces, items) {
			t.Errorf("%v %v, but in pieces %v %v", counts, items, inPieces, itemsInPieces)
		}
		if slices.ContainsFunc(items, func(item StoreItem) bool { return item.UID == "" || len(item.UID) > maxUIDLength }) {
			t.Errorf("an item has an empty or unbounded UID: %v", items)
		}
	})
}
