package requestid

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
)

func TestParse_AcceptsOnlyIDsThatAreSafeToLog(t *testing.T) {
	for text, valid := range map[string]bool{
		"4bf92f3577b34da6a3ce929d0e0e4736":     true, // W3C, Trace Context
		"f81d4fae-7dec-11d0-a765-00a0c91e6bf6": true,
		"01ARZ3NDEKTSV4RRFFQ69G5FAV":           true,
		"":                                     false,
		"DOE^JOHN":                             false,
		"DOE-JOHN-1970":                        false,
		"0012345678":                           false,
		"1.2.840.113619.2.55.3.604688119":      false,
		"a-long-one-with\na-line-of-its-own":   false,
		"a-long-one-with-\"quotes\"-and-more":  false,
		"a-long-one-with-an-ümlaut-inside":     false,
		strings.Repeat("a", 65):                false,
	} {
		id := Parse(text)
		if got := id.String(); (got == text) != (valid || text == "") || !valid && got != "" {
			t.Errorf("%q becomes %q", text, got)
		}
		made := ParseOrNew(text)
		if got := made.String(); valid && got != text || len(got) < minLength || got != made.String() {
			t.Errorf("%q becomes %q", text, got)
		}
	}
}

func TestInherit_OutlivesTheCaller(t *testing.T) {
	id := ParseOrNew("")
	caller, cancel := context.WithCancel(NewContext(t.Context(), &id))
	shared := Inherit(t.Context(), caller)
	cancel()
	if shared.Err() != nil || FromContext(shared) != id.String() || FromContext(Inherit(t.Context(), t.Context())) != "" {
		t.Errorf("%v, %q", shared.Err(), FromContext(shared))
	}
	var out bytes.Buffer
	log := slog.New(slog.NewTextHandler(&out, nil))
	Logger(shared, log).Info("with")
	Logger(t.Context(), log).Info("without")
	if got := out.String(); strings.Count(got, "request=") != 1 || !strings.Contains(got, "request="+id.String()) {
		t.Error(got)
	}
}

func TestIsMachineGenerated_RejectsPatientNamesAndNumbers(t *testing.T) {
	for text, want := range map[string]bool{
		"9f2c1a7be04d6358":                     true,
		"4bf92f3577b34da6a3ce929d0e0e4736":     true,
		"f81d4fae-7dec-11d0-a765-00a0c91e6bf6": true,
		"01ARZ3NDEKTSV4RRFFQ69G5FAV":           true,
		"":                                     false,
		"MUSTERMANN-ERIKA-1964":                false,
		"DOE_JANE_19700101_F":                  false,
		"1964081200012345":                     false,
		"19640812-0001-2345":                   false,
	} {
		if IsMachineGenerated(text) != want {
			t.Errorf("%q: %v", text, !want)
		}
	}
}
