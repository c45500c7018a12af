package jwt

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"
)

func jwtWithClaims(claims string) string {
	return "e30." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".c2lnbmVk"
}

func TestReadClaims_ReturnsOnlyPermissionClaims(t *testing.T) {
	for claims, want := range map[string]string{
		`{"aud":"https://dicom","scp":"a b","exp":1e9,"sub":"canary","name":"canary"}`:     `for "https://dicom"; scopes: "a", "b"; roles: none`,
		`{"aud":["x","y"],"scope":["a"],"roles":["DICOM Data Owner"],"exp":"1000000000"}`:  `for "x", "y"; scopes: "a"; roles: "DICOM Data Owner"`,
		`{"aud":{"canary":1},"scope":5,"roles":[1,{"a":"canary"}],"upn":"canary@example"}`: `for no audience; scopes: none; roles: none`,
		`{"scope":"` + strings.Repeat("s ", 20) + `"}`:                                     `for no audience; scopes: ` + strings.Repeat(`"s", `, 8) + `and 12 more; roles: none`,
		`{"aud":"` + strings.Repeat("z", 5000) + `"}`:                                      `for "` + strings.Repeat("z", maxItemLength) + `"; scopes: none; roles: none`,
	} {
		got, ok := ReadClaims(jwtWithClaims(claims))
		if !ok || got.String() != want {
			t.Errorf("%.60s: %v, %s", claims, ok, got)
		}
		if strings.Contains(claims, "exp") && got.Expires.Unix() != 1e9 {
			t.Errorf("%.60s: ends at %v", claims, got.Expires)
		}
	}
	for _, token := range []string{"", "opaque", "a.b.c", "..", jwtWithClaims("[]"), jwtWithClaims("{")} {
		if c, ok := ReadClaims(token); ok {
			t.Errorf("%q is no JWT: %+v", token, c)
		}
	}
}

func FuzzReadClaims(f *testing.F) {
	f.Add(jwtWithClaims(`{"aud":["x"],"scope":"a b","exp":1}`))
	f.Add(jwtWithClaims(`{"exp":253402300800}`))
	f.Fuzz(func(t *testing.T, token string) {
		if c, ok := ReadClaims(token); ok {
			if _, err := json.Marshal(c); err != nil {
				t.Error(err)
			}
		}
		if c, ok := ReadClaims(token); ok && len(c.String()) > (3*maxListItems+1)*(4*maxItemLength+8)+200 {
			t.Errorf("a line of %d bytes", len(c.String()))
		}
	})
}
