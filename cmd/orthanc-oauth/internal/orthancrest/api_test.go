package orthancrest

import (
	"strings"
	"testing"
)

func TestDecodeEach_AcceptsOnlyOneCompleteArray(t *testing.T) {
	const whole = `[{"00080018": {"Value": ["1.2"]}}, {}]`
	decode := func(body string) error { return DecodeEach(strings.NewReader(body), func(struct{}) {}) }
	if err := decode(whole + "\n"); err != nil {
		t.Fatal(err)
	}
	rejected := []string{"null", "{}", `"text"`, "[1]", "[{}}", whole + whole}
	for length := range len(whole) {
		rejected = append(rejected, whole[:length])
	}
	for _, body := range rejected {
		if decode(body) == nil {
			t.Errorf("%q was accepted", body)
		}
	}
}
