package dicomweb

import (
	"fmt"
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
