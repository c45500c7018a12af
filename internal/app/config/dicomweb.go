package config

import (
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/util/keypair"
)

// ClientCertificate is the TLS client certificate for a server that requires one.
type ClientCertificate struct {
	CertFile string    `key:"CertificateFile"`    // "" for none
	KeyFile  string    `key:"CertificateKeyFile"` // "" if CertFile also holds the key
	Password SecretRef // the password of an encrypted key
}

// Files returns the files to watch.
func (c ClientCertificate) Files() []string {
	return []string{c.CertFile, c.KeyFile, c.Password.Path()}
}

// DICOMweb holds the options that are passed to Orthanc's DICOMweb plugin when a server is
// registered. A nil field is omitted, so that the DICOMweb plugin's default applies.
type DICOMweb struct {
	HasDelete                        *bool
	ChunkedTransfers                 *bool
	HasWadoRsUniversalTransferSyntax *bool
}

// readHeaders reads a server's extra HTTP headers. It refuses headers that the proxy or the HTTP
// transport sets itself.
func readHeaders(c *checker, e jsonObject) Headers {
	at, all := e.path, map[string]string{}
	for _, name := range e.keys() {
		value, _ := e.takeString(name)
		switch lower := strings.ToLower(name); {
		case !httpguts.ValidHeaderFieldName(name):
			c.addInvalidValue(at, quoteInvalidHeaderName(name), "header names that consist of letters, digits and hyphens")
		case lower == "authorization":
			c.addError(at.child(name), InvalidValue, "this header is reserved for the access token; remove it, or configure the server in DicomWeb.Servers if it does not use OAuth")
		case slices.Contains(reservedHeaders, lower):
			c.addError(at.child(name), InvalidValue, "this header is set automatically; remove it")
		case !httpguts.ValidHeaderFieldValue(value):
			c.addError(at.child(name), InvalidValue, "the value contains a control character, such as a line break; remove it")
		}
		all[name] = value
	}
	return Headers{&all}
}

// quoteInvalidHeaderName quotes only the first word, because the rest may be the header's value.
func quoteInvalidHeaderName(name string) string {
	if words := strings.Fields(name); len(words) > 1 && !secret.MayEmbedPassword(name) {
		name = words[0] + " " + secret.Redacted
	}
	return quoteTruncated(hideValueInKey(name))
}

var reservedHeaders = []string{
	"host", "content-length", "transfer-encoding", "connection", "keep-alive", "upgrade", "te", "trailer",
	"expect", "proxy-authorization", "proxy-connection", "accept-encoding",
}

// readCertificate reads a server's client certificate, and checks that the certificate, its key and
// the key's password match.
func readCertificate(c *checker, e jsonObject) (clientCert ClientCertificate) {
	e.decode(&clientCert)
	clientCert.Password = c.readSecretRef(e, "CertificateKeyPassword")
	certAt, keyAt := e.path.child("CertificateFile"), e.path.child("CertificateKeyFile")
	if clientCert.CertFile == "" {
		if clientCert.KeyFile != "" || clientCert.Password.IsSet() {
			c.addError(certAt, MissingKey, "is missing; set it, or remove CertificateKeyFile and its password")
		}
		return ClientCertificate{}
	}
	certificate, ok := c.readTrustedFile(certAt, &clientCert.CertFile, maxPEMBytes, clientCert.KeyFile == "")
	secretFile, secretAt := clientCert.CertFile, certAt
	var key []byte
	if ok && clientCert.KeyFile != "" {
		key, ok = c.readTrustedFile(keyAt, &clientCert.KeyFile, maxPEMBytes, privateFile)
		secretFile, secretAt = clientCert.KeyFile, keyAt
	}
	if password, err := clientCert.LoadPassword(); ok && err == nil { // otherwise an error has already been recorded
		if _, err := keypair.Parse(certificate, key, password); err != nil {
			c.addError(secretAt, InvalidValue, "file %q: %v", secretFile, err)
		}
	}
	return clientCert
}

// LoadPassword returns the key's password, or "" if there is none. It rereads the password file on
// each call.
func (c ClientCertificate) LoadPassword() (string, error) {
	secret, err := c.Password.loadIfSet()
	return secret.Reveal(), err
}

// VerifySSL controls how a remote host's TLS certificate is verified.
type VerifySSL struct {
	Skip   bool
	CAFile string // "" for the system's root CAs
}

func readVerifySSL(c *checker, e jsonObject, key string) VerifySSL {
	at := e.path.child(key)
	switch v := e.take(key).(type) {
	case bool:
		if !v {
			c.warnUnsafe(at, "certificates are not verified, so an attacker on the network can read secrets, tokens and images; set the path of a CA file instead of false")
		}
		return VerifySSL{Skip: !v}
	case string:
		if coerceBool(v) != v {
			c.addInvalidValue(at, quoteTruncated(v), "true or false without quotes, or the path of a CA file")
		} else if c.requireNonEmpty(at, v) {
			return VerifySSL{CAFile: c.resolveCAFile(at, v)}
		}
	}
	return VerifySSL{}
}
