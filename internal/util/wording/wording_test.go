package wording

import (
	"strings"
	"testing"
	"time"
)

func TestWording(t *testing.T) {
	for _, test := range []struct{ got, want string }{
		{Studies(0), "0 studies"},
		{Studies(1), "1 study"},
		{Seconds(119), "119 s"},
		{Seconds(120), "2 min"},
		{Duration(2*time.Hour - time.Second), "119 min"},
		{Duration(47 * time.Hour), "47 h"},
		{Duration(48 * time.Hour), "2 days"},
		{WithVerb([]string{"a"}, "is", "are"), "a is"},
		{WithVerb(strings.Fields("a b c d e"), "is", "are"), "a, b, c, d, e are"},
		{AbbreviateNames(strings.Fields("a b c d e f g")), "a, b, c, d, e and 2 more"},
		{Capitalize("école"), "École"},
		{Capitalize(""), ""},
	} {
		if test.got != test.want {
			t.Errorf("got %q, want %q", test.got, test.want)
		}
	}
}
