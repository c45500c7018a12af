package azure

import (
	"path"
	"testing"
)

// FuzzParseArcChallenge parses challenges, which any process that listens on the agent's port can send.
func FuzzParseArcChallenge(f *testing.F) {
	s := identityService{keyDir: "/var/opt/azcmagent/tokens/"}
	f.Add("Basic realm=/var/opt/azcmagent/tokens/0815.key")
	f.Add(`Basic realm="/var/opt/azcmagent/tokens/../x.key"`)
	f.Fuzz(func(t *testing.T, challenge string) {
		if name, err := s.parseArcChallenge(challenge); err == nil && path.Dir(path.Clean(name))+"/" != s.keyDir {
			t.Errorf("%q leads to %q", challenge, name)
		}
	})
}
