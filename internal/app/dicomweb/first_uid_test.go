package dicomweb

import "testing"

func TestFirstInstanceUID_IsEmptyUnlessTheElementIsComplete(t *testing.T) {
	const head = "--edge\r\n\r\n\x00\x00DICM\x02\x00\x02\x00UI\x04\x001.22\x02\x00\x03\x00UI\x06\x001.2.3\x00"
	for length := range len(head) + 1 {
		want := map[bool]string{true: "1.2.3"}[length == len(head)]
		if got := FirstInstanceUID([]byte(head[:length])); got != want {
			t.Errorf("with %d bytes: %q, want %q", length, got, want)
		}
	}
}
