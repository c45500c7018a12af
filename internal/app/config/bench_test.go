package config

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/util/orthancjson"
)

// BenchmarkParse measures the time that parsing adds to each start of Orthanc and to each check
// command.
func BenchmarkParse(b *testing.B) {
	text := []byte(withServer(``, ``))
	for b.Loop() {
		if _, err := Parse(text, Options{}); err != nil {
			b.Fatal(err)
		}
	}
}

// largeFiles returns configurations of the given size that are expensive for a careless parser.
func largeFiles(size int) map[string][]byte {
	fill := func(before, repeated, after string) []byte {
		return []byte(`{"DicomWebOAuth": {}, ` + before + strings.Repeat(repeated, (size-64)/len(repeated)) + after + `}`)
	}
	return map[string][]byte{
		"numbers":          fill(`"A": [`, `1,`, `1]`),
		"duplicate keys":   fill(``, `"A":1,`, `"A":1`),
		"repeated servers": fill(`"DicomWeb": {"OAuth": {"Enabled": false, "Servers": {`, `"a":{"Url":"https://archive.example/dicom-web/"},`, `"a":{}}}},"DicomWeb":{}`),
		"strings":          fill(`"A": [`, `"a",`, `1]`),
		"comments":         fill(``, `/**/`, `"A":1`),
		"huge numbers":     fill(`"A": [`, `1e999,`, `1]`),
	}
}

// BenchmarkParseLargeFile measures the time and memory for files of the largest allowed size.
func BenchmarkParseLargeFile(b *testing.B) {
	for name, text := range largeFiles(orthancjson.MaxBytes) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				_, _ = Parse(text, Options{Expand: true}) // TestParse_LargeFilesAreCheap checks the results
			}
		})
	}
}
