package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

// study is an upload as Orthanc's DICOMweb plugin sends it.
func study(instances ...string) string {
	var b strings.Builder
	for _, one := range instances {
		fmt.Fprintf(&b, "--edge\r\nContent-Type: application/dicom\r\nContent-Length: %d\r\n\r\n%s\r\n", len(one), one)
	}
	return b.String() + "--edge--"
}

func TestParts_CountsInWhateverPiecesTheyCome(t *testing.T) {
	for name, c := range map[string]struct {
		body  string
		count int // -1: not known
	}{
		"none":                      {study(), 0},
		"one":                       {study("DICM"), 1},
		"content like a delimiter":  {study("DICM", "\r\n--edge--\r\n", "--edge\r\n\r\n"), 3},
		"empty lines and an ending": {"\r\n" + study("DICM") + "\r\nepilogue", 1},
		"an empty instance":         {study("", "DICM"), 2},
		"a transfer syntax":         {strings.ReplaceAll(study("DICM"), "/dicom", "/DICOM; transfer-syntax=1.2"), 1},
		"metadata beside bulk data": {strings.Replace(study("{}", "DICM"), "/dicom", "/dicom+json", 1), -1},
		"bulk data":                 {strings.ReplaceAll(study("DICM"), "/dicom", "/octet-stream"), -1},
		"no length":                 {"--edge\r\n\r\nDICM\r\n--edge--", -1},
		"a length that is none":     {strings.ReplaceAll(study("DICM"), ": 4", ": -4"), -1},
		"a length too short":        {strings.ReplaceAll(study("DICM"), ": 4", ": 3"), -1},
		"the end is missing":        {strings.TrimSuffix(study("DICM"), "--"), -1},
		"another delimiter":         {strings.ReplaceAll(study("DICM"), "edge", "ridge"), -1},
		"no line has an end":        {strings.Repeat("-", 2*maxLine), -1},
	} {
		for size := 1; size <= len(c.body); size++ {
			p := partsOf(multipart)
			for rest := c.body; rest != ""; {
				n := min(size, len(rest))
				p.pass([]byte(rest[:n]))
				rest = rest[n:]
			}
			if n, ok := p.known(); ok != (c.count >= 0) || ok && n != c.count {
				t.Errorf("%s in pieces of %d: %d %v, want %d", name, size, n, ok, c.count)
			}
		}
	}
}

// An Orthanc 1.10 as the archive can lose the rest of an upload while
// another client sends the same study. It answers 200, and names what it has.
func TestStow_WhatTheArchiveDoesNotConfirmIsAFailure(t *testing.T) {
	three := study("DICM", "DICM", "DICM")
	for name, c := range map[string]struct {
		upload, answer, coding string
		cause                  string // "" for a success
	}{
		"all":                {three, listed(kept+","+kept+","+kept, ""), "", ""},
		"two":                {three, listed(kept+","+kept, ""), "", "the archive confirms only 2 of the 3 instances of an upload, and does not say what became of the rest (it answered STOW with 200)"},
		"none":               {three, "", "", "the archive confirms none of the 3 instances of an upload, and does not say what became of the rest (it answered STOW with 200)"},
		"one, and a failure": {three, listed(kept, notKept), "", "the archive has stored only 1 of the 3 instances of an upload: it is out of resources (it answered STOW with 200, reason A700)"},
		"a nameless failure": {three, listings["dcm4chee, a failure without a UID"].text, "", "the archive has stored only 2 of the 3 instances of an upload: it cannot read the instance, which may be corrupt (it answered STOW with 200, reason C000)"},
		"two, packed":        {three, packedBy(codings["gzip"].pack, listed(kept+","+kept, "")), "gzip", "the archive confirms only 2 of the 3 instances of an upload, and does not say what became of the rest (it answered STOW with 200)"},
		"not to be read":     {three, "compressed", "gzip", ""},
		"metadata and bulk":  {strings.ReplaceAll(three, "application/dicom", "application/dicom+xml"), listed(kept, ""), "", ""},
		"not to be counted":  {"--edge\r\n\r\nDICM\r\n--edge--", listed("", ""), "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body) // before the end, nobody knows how many there are
				if c.coding != "" {
					w.Header().Set("Content-Encoding", c.coding)
				}
				_, _ = w.Write([]byte(c.answer))
			})
			req := r.request(http.MethodPost, "/pacs/studies", strings.NewReader(c.upload))
			req.Header.Set("Content-Type", multipart)
			if resp, body := r.do(req); resp.StatusCode != http.StatusOK || body != c.answer {
				t.Errorf("%d %s", resp.StatusCode, body)
			}
			if c.cause == "" {
				r.counts(1, "transfers_total", "pacs", "ok")
				return
			}
			r.counts(1, "transfers_total", "pacs", "remote_error")
			r.blames("archive", c.cause)
		})
	}
}
