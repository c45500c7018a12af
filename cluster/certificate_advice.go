package cluster

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// alertBadCertificate is the error that a client gets if the server rejects its certificate. The alert
// carries no reason. Other alerts, such as one about the TLS version, come from other programs.
const alertBadCertificate = "remote error: tls: bad certificate"

// certificateRequirements lists the conditions for a certificate in Gossip.TLS, as part of the advice.
const certificateRequirements = "must not have expired, must allow both client and server authentication, " +
	"must have the name in PeerName, and must come from a valid CA in the other instance's CAFile"

// isCertificateFailure reports whether a connection has failed because one side has rejected the other's
// certificate. The alert has only a text, which comes from crypto/tls.
func (k *keyring) isCertificateFailure(err error) bool {
	if err == nil || k.derivedCA {
		return false
	}
	return errors.Is(err, errCertificate) || strings.Contains(err.Error(), alertBadCertificate)
}

// explainCertificateFailure returns advice for an error that isCertificateFailure accepts, and a cause that
// says whose certificate is at fault.
//
// A fault of this node's own certificate comes first. The certificates of a fleet often expire together,
// and each node would otherwise send the operator to the other one.
func (k *keyring) explainCertificateFailure(peer string, err error) (advice string, cause error) {
	if fault := k.describeOwnCertificateFault(); fault != "" {
		return "replace the certificate in Gossip.TLS.CertFile, and check those of the other instances too; if it should be valid now, check this machine's clock",
			fmt.Errorf("this instance's gossip certificate in %s %s", k.certFile, fault)
	}
	if rejected, found := errors.AsType[certificateError](err); found {
		reason, _, _ := strings.Cut(rejected.detail, "\n")
		return "check Gossip.TLS.CertFile on that peer: its certificate " + certificateRequirements,
			fmt.Errorf("this instance rejects the gossip certificate of %s%s", peer, reason)
	}
	return "check Gossip.TLS.CertFile on this instance: its certificate " + certificateRequirements,
		fmt.Errorf("%s rejects this instance's gossip certificate in %s; the log of that peer says why", peer, k.certFile)
}

// describeOwnCertificateFault says why no peer can accept this node's certificate, or returns "". It does not
// check the issuer, because the peers may trust other CAs than this node does.
func (k *keyring) describeOwnCertificateFault() string {
	leaf := k.leaf.Leaf
	allows := func(use x509.ExtKeyUsage) bool {
		isUnrestricted := len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0 || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
		return isUnrestricted || slices.Contains(leaf.ExtKeyUsage, use)
	}
	switch now := k.now(); {
	case now.After(leaf.NotAfter):
		return "expired at " + leaf.NotAfter.UTC().Format(time.RFC3339)
	case now.Before(leaf.NotBefore):
		return "is not valid before " + leaf.NotBefore.UTC().Format(time.RFC3339)
	case !allows(x509.ExtKeyUsageClientAuth) || !allows(x509.ExtKeyUsageServerAuth):
		return "does not allow both client and server authentication (extended key usage)"
	}
	return ""
}
