package config

import "testing"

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
