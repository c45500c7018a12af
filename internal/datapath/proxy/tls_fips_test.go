package proxy

import (
	"crypto/fips140"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// FIPS mode overrides LegacyTLS, so that setting must not be advised then.
func TestTLSHint_NamesFIPSModeInsteadOfLegacyTLS(t *testing.T) {
	testenv.RepeatInFIPSMode(t, "on")
	const handshakeFailure tls.AlertError = 40
	noCommonCipher := &net.OpError{Op: "remote error", Err: handshakeFailure}
	hint := tlsHint(noCommonCipher).String()
	if strings.Contains(hint, "fips140") != fips140.Enabled() || strings.Contains(hint, "LegacyTLS") == fips140.Enabled() {
		t.Errorf("without a common cipher, the hint is %q", hint)
	}
	oldHandshake := errors.New("tls: FIPS 140-3 requires the use of Extended Master Secret") // from crypto/tls
	if hint := tlsHint(oldHandshake).String(); fips140.Enabled() && !strings.Contains(hint, "fips140") {
		t.Errorf("without an extended master secret, the hint is %q", hint)
	}
}
