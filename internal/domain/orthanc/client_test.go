package orthanc_test

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/domain/orthanc"
)

func TestEach_AcceptsOnlyOneCompleteArray(t *testing.T) {
	const whole = `[{"00080018": {"Value": ["1.2"]}}, {}]`
	decode := func(body string) error { return orthanc.Each(func(struct{}) {})(strings.NewReader(body)) }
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
