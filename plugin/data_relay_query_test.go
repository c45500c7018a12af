package main

import (
	"slices"
	"testing"
)

func TestEncodeQuery_EscapesWhatAnArchiveWouldDecodeAndKeepsWildcards(t *testing.T) {
	var call relayRequest
	call.query = []keyValue{{"PatientName", "A+B 100%&Ü*"}, {"a=b", "c=d,e?"}}
	call.encodeQuery()
	if want := []keyValue{{"PatientName", "A%2BB%20100%25%26%C3%9C*"}, {"a%3Db", "c=d,e?"}}; !slices.Equal(call.query, want) {
		t.Errorf("got %q, want %q", call.query, want)
	}
}
