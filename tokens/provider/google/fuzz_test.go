package google

import "testing"

// FuzzExtractToken parses arbitrary content as a platform's subject token.
func FuzzExtractToken(f *testing.F) {
	f.Add([]byte(`{"access_token":"tok"}`), "access_token")
	f.Add([]byte("tok\n"), "")
	f.Fuzz(func(t *testing.T, content []byte, field string) {
		var s subjectSource
		if s.Format.Field = field; field != "" {
			s.Format.Type = "json"
		}
		if token, err := s.extractToken(content); (token == "") == (err == nil) {
			t.Errorf("%q and %v", token, err)
		}
	})
}
