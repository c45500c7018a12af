package netutil

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
)

// IsTLS reports whether TLS was tried and failed: a certificate that does not
// verify, another version or cipher, a plaintext answer, an alert of either
// side. Time that ran out during a handshake is no failure of TLS.
func IsTLS(err error) bool {
	_, caSetting := errors.AsType[*tls.CertificateVerificationError](err)
	_, record := errors.AsType[tls.RecordHeaderError](err)
	_, quic := errors.AsType[tls.AlertError](err)
	return caSetting || record || quic || isX509Error(err) || isTLSAlert(err) || isUntypedTLSError(err) || errors.Is(err, http.ErrSchemeMismatch)
}

// isUntypedTLSError knows what crypto/tls says without a type, of a certificate that it cannot
// read or a version that it does not speak, by how it begins. What it says of a
// connection that we have closed is about none of that.
func isUntypedTLSError(err error) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		if text := err.Error(); strings.HasPrefix(text, "tls: ") {
			return text != "tls: protocol is shutdown"
		}
	}
	return false
}

// isX509Error knows what x509 says where no handshake wraps it.
func isX509Error(err error) bool {
	_, authority := errors.AsType[x509.UnknownAuthorityError](err)
	_, host := errors.AsType[x509.HostnameError](err)
	_, invalid := errors.AsType[x509.CertificateInvalidError](err)
	_, roots := errors.AsType[x509.SystemRootsError](err)
	return authority || host || invalid || roots
}

// isTLSAlert knows an alert, whose type crypto/tls does not export, by the operation
// of the net.OpError around it. That a peer refuses our certificate arrives so.
func isTLSAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && (op.Op == "remote error" || op.Op == "local error")
}

// RefusedCertificate are the alerts by which a server refuses a client's certificate
// or the lack of one (RFC 8446, 6.2).
var RefusedCertificate = []tls.AlertError{42, 43, 44, 45, 46, 48, 49, 116}

// SaysAlert reports whether either side sent one of these alerts. It is known by its
// text: crypto/tls does not export the type that a connection returns.
func SaysAlert(err error, alerts []tls.AlertError) bool {
	op, _ := errors.AsType[*net.OpError](err)
	return isTLSAlert(err) &&
		slices.ContainsFunc(alerts, func(a tls.AlertError) bool { return op.Err.Error() == a.Error() })
}

// Hint says what is wrong with the certificate or the protocol of a remote and what to
// do about it, or "" where err does not tell. The remote is called whose, "server" say;
// key is the setting that holds its URL, and verify the one that can name its CA.
func Hint(err error, remoteName, urlSetting, caSetting string) string {
	_, authority := errors.AsType[x509.UnknownAuthorityError](err)
	name, isName := errors.AsType[x509.HostnameError](err)
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	_, plain := errors.AsType[tls.RecordHeaderError](err)
	certificate := "the " + remoteName + "'s certificate "
	switch {
	case authority && strings.Contains(err.Error(), "insecure algorithm"):
		return certificate + "is signed with an algorithm that is no longer safe (SHA-1); renew it, or name a file with this very certificate in " + caSetting
	case authority:
		return certificate + "was issued by a CA that this machine does not trust; for a private CA, or a firewall that inspects TLS, set " + caSetting + " to the CA's file"
	case isName && len(name.Certificate.DNSNames)+len(name.Certificate.IPAddresses) == 0:
		return certificate + "has its host's name as Common Name alone, which no longer counts; renew it with a subjectAltName"
	case isName:
		return certificate + "is for another name; check the host in " + urlSetting
	case isInvalid && invalid.Reason == x509.Expired:
		return certificate + "has expired, or this machine's clock is wrong; renew the certificate, or correct the clock"
	case plain, errors.Is(err, http.ErrSchemeMismatch):
		return "no TLS at this port; check the scheme and the port of " + urlSetting
	case isUntypedTLSError(err) && strings.Contains(err.Error(), "parse certificate"):
		return certificate + "does not follow the standard (RFC 5280); renew it"
	}
	return ""
}

// IsTimeout reports whether time ran out: a context's, a deadline's, or that of
// an error which says so of itself.
func IsTimeout(err error) bool {
	var t interface{ Timeout() bool }
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) ||
		errors.As(err, &t) && t.Timeout()
}

// IsDial reports whether no connection came about, to the host or to the proxy
// before it: nothing was sent.
func IsDial(err error) bool {
	if _, dns := errors.AsType[*net.DNSError](err); dns {
		return true
	}
	op, ok := errors.AsType[*net.OpError](err)
	return ok && (op.Op == "dial" || op.Op == "proxyconnect") || errors.Is(err, syscall.ECONNREFUSED)
}
