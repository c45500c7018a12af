package tokens

import (
	"crypto/hkdf"
	"crypto/pbkdf2"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/url"
	"slices"
)

const (
	keySize        = 32
	rootIterations = 600_000 // OWASP's figure for PBKDF2-HMAC-SHA256
	minRootSize    = 16      // no derivation yields a shorter root

	// These labels look like import paths, but are not. They are part of every derived key, so they
	// must stay as they are if the module's path changes, or no token is shared with other versions.
	rootLabel = "orthanc-oauth/root/1"
	keyLabel  = "orthanc-oauth/key/1"
	sealLabel = "orthanc-oauth/seal/1"
)

// Credential holds everything that determines which token a provider grants. Nodes share tokens if
// and only if their credentials are equal. A Credential hides its secrets in fmt, slog and JSON.
type Credential struct {
	TokenEndpoint string
	ClientID      string
	Scope         string
	Audience      string
	Resource      string
	Grant         string // e.g. "client_credentials"
	AuthStyle     string
	Params        url.Values // extra parameters of the token request
	Root          []byte     // key material derived from the secret by the function Root
	EncryptionKey []byte     // mixed into all derived keys; may be empty
}

// Root derives a credential's root key from its secret, using PBKDF2-HMAC-SHA256 with 600,000
// iterations. This takes roughly 0.1 to 0.8 s, depending on the processor, and an attacker who sees a
// cache key has the same work for each guess of the secret.
//
// Call Root once per secret, outside the request path.
func Root(secret []byte, tokenEndpoint, clientID string) []byte {
	salt := sha256.Sum256(encodeFields(rootLabel, tokenEndpoint, clientID))
	root, err := pbkdf2.Key(sha256.New, string(secret), salt[:], rootIterations, keySize)
	if err != nil {
		panic(err) // only for a key length that no hash can give
	}
	return root
}

// encodeFields joins fields unambiguously, by prefixing each with its length.
func encodeFields(fields ...string) []byte {
	var out []byte
	for _, f := range fields {
		out = binary.AppendUvarint(out, uint64(len(f)))
		out = append(out, f...)
	}
	return out
}

// encodeIdentity encodes the parameters of the credential's token request, without its secrets.
func (c Credential) encodeIdentity() []byte {
	fields := []string{keyLabel, c.TokenEndpoint, c.ClientID, c.Scope, c.Audience, c.Resource, c.Grant, c.AuthStyle}
	for _, name := range slices.Sorted(maps.Keys(c.Params)) {
		fields = append(fields, name, string(encodeFields(c.Params[name]...)))
	}
	return encodeFields(fields...)
}

// cacheKey returns the key that identifies the credential's token throughout a fleet, as 64
// hexadecimal digits. It depends on EncryptionKey, because nodes that cannot decrypt each other's
// entries would otherwise overwrite them forever.
func (c Credential) cacheKey() (string, error) {
	if len(c.Root) < minRootSize {
		return "", fmt.Errorf("the root key has %d bytes, but needs at least %d; Server.Root and Credential.Root must provide a result of tokens.Root", len(c.Root), minRootSize)
	}
	k, err := c.deriveSubkey("key")
	if err != nil {
		return "", err
	}
	return hex.EncodeToString(hmacSHA256(k, c.encodeIdentity())), nil
}

// deriveSubkey derives the key for one use of the credential: "key" for the cache key, "seal" for
// AES-256, "id" for token IDs, "server" for server IDs, and "peers" for authenticating messages
// between nodes.
func (c Credential) deriveSubkey(use string) ([]byte, error) {
	k, err := hkdf.Key(sha256.New, c.Root, c.EncryptionKey, use, keySize)
	if err != nil {
		return nil, fmt.Errorf("internal error: cannot derive the %q key; please report this bug: %w", use, err)
	}
	return k, nil
}

// String implements fmt.Stringer.
func (c Credential) String() string { return "credential of " + c.ClientID }

// Format implements fmt.Formatter for every verb.
func (c Credential) Format(f fmt.State, _ rune) {
	io.WriteString(f, c.String()) //nolint:errcheck // fmt.State reports no errors
}

// LogValue implements slog.LogValuer.
func (c Credential) LogValue() slog.Value { return slog.StringValue(c.String()) }

// MarshalText implements encoding.TextMarshaler, and so JSON.
func (c Credential) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

var errNoProvider = errors.New("no token provider is configured; the calling program must set the Provider field")

// shortKey abbreviates a cache key for logs and status output.
func shortKey(key string) string { return key[:8] }
