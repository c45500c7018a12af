package dicomweb

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// multipartUpload returns an upload in the format of Orthanc's DICOMweb plugin.
func multipartUpload(instances ...string) string {
	var b strings.Builder
	for _, one := range instances {
		fmt.Fprintf(&b, "--edge\r\nContent-Type: application/dicom\r\nContent-Length: %d\r\n\r\n%s\r\n", len(one), one)
	}
	return b.String() + "--edge--"
}

func TestInstanceCounter_WorksForEveryPieceSize(t *testing.T) {
	for name, c := range map[string]struct {
		body  string
		count int // -1 if the count is unknown
	}{
		"none":                      {multipartUpload(), 0},
		"one":                       {multipartUpload("DICM"), 1},
		"content like a delimiter":  {multipartUpload("DICM", "\r\n--edge--\r\n", "--edge\r\n\r\n"), 3},
		"empty lines and an ending": {"\r\n" + multipartUpload("DICM") + "\r\nepilogue", 1},
		"an empty instance":         {multipartUpload("", "DICM"), 2},
		"a transfer syntax":         {strings.ReplaceAll(multipartUpload("DICM"), "/dicom", "/DICOM; transfer-syntax=1.2"), 1},
		"metadata beside bulk data": {strings.Replace(multipartUpload("{}", "DICM"), "/dicom", "/dicom+json", 1), -1},
		"bulk data":                 {strings.ReplaceAll(multipartUpload("DICM"), "/dicom", "/octet-stream"), -1},
		"no length":                 {"--edge\r\n\r\nDICM\r\n--edge--", -1},
		"a length that is none":     {strings.ReplaceAll(multipartUpload("DICM"), ": 4", ": -4"), -1},
		"a length too short":        {strings.ReplaceAll(multipartUpload("DICM"), ": 4", ": 3"), -1},
		"the end is missing":        {strings.TrimSuffix(multipartUpload("DICM"), "--"), -1},
		"another delimiter":         {strings.ReplaceAll(multipartUpload("DICM"), "edge", "ridge"), -1},
		"no line has an end":        {strings.Repeat("-", 2*maxLineLength), -1},
	} {
		for size := 1; size <= len(c.body); size++ {
			p := NewInstanceCounter(multipartType)
			for rest := c.body; rest != ""; {
				n := min(size, len(rest))
				p.Feed([]byte(rest[:n]))
				rest = rest[n:]
			}
			if n, ok := p.Count(); ok != (c.count >= 0) || ok && n != c.count {
				t.Errorf("%s in pieces of %d: %d %v, want %d", name, size, n, ok, c.count)
			}
		}
	}
}

func FuzzInstanceCounter(f *testing.F) {
	f.Add(multipartUpload("DICM", "", "\r\n--edge--\r\n"), uint8(0))
	f.Add("\r\n"+multipartUpload("DICM")+"\r\nepilogue", uint8(6))
	f.Add("--edge\nContent-Length: 9223372036854775807\n\nDICM", uint8(2))
	f.Add("--edge--"+strings.Repeat("0", maxLineLength), uint8(0))
	f.Add(strings.Repeat("-", 2*maxLineLength), uint8(200))
	f.Fuzz(func(t *testing.T, body string, size uint8) {
		read := func(body string, pieceSize int) (count int, isKnown bool, content string) {
			counter := NewInstanceCounter(multipartType)
			var files strings.Builder
			counter.onContent = func(piece []byte, _ bool) { files.Write(piece) }
			for piece := range slices.Chunk([]byte(body), pieceSize) {
				counter.Feed(piece)
			}
			count, isKnown = counter.Count()
			return count, isKnown, files.String()
		}
		count, isKnown, content := read(body, len(body)+1)
		if n, ok, text := read(body, int(size)+1); n != count || ok != isKnown || text != content {
			t.Errorf("%d %v %q, but in pieces %d %v %q", count, isKnown, content, n, ok, text)
		}
		if n, ok, text := read(multipartUpload(body, body), int(size)+1); n != 2 || !ok || text != body+body {
			t.Errorf("as the content of two parts: %d %v %q", n, ok, text)
		}
	})
}
