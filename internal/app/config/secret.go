package config

import (
	"cmp"
	"fmt"
	"io"
	"net/url"

	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/util/safefile"
)

// Secret is a string that no formatting, logging or encoding reveals.
type Secret = secret.Text

// NewSecret returns a Secret that holds s.
func NewSecret(s string) Secret { return secret.New(s) }

// Params are form parameters of a token request, such as an assertion.
type Params = secretMap[url.Values]

// Headers are the header fields that every request to a server carries, such as a
// subscription key.
type Headers = secretMap[map[string]string]

// secretMap holds values by name that may be secret, and reveals them as little as a
// Secret does. As there, the pointer keeps them from fmt.
type secretMap[M url.Values | map[string]string] struct{ values *M }

// Values returns what is hidden, which must not be changed.
func (h secretMap[M]) Values() (values M) {
	if h.values == nil {
		return values
	}
	return *h.values
}

// String says how many values there are.
func (h secretMap[M]) String() string { return fmt.Sprintf("%d values", len(h.Values())) }

// Format implements fmt.Formatter for every verb alike.
func (h secretMap[M]) Format(f fmt.State, _ rune) { io.WriteString(f, h.String()) } //nolint:errcheck // fmt.State's Write never fails

// MarshalText implements encoding.TextMarshaler, and so JSON and slog.
func (h secretMap[M]) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// maxSecretBytes bounds a secret file: the longest token allowed anywhere, and far
// more than any key or client secret.
const maxSecretBytes = 64 << 10

// SecretRef says where a secret is: in the configuration, in a file or in an
// environment variable. It reveals nothing when printed.
type SecretRef struct {
	at     keyPath
	inline Secret
	file   string
	env    string
	getenv func(string) (string, bool)
	limit  int64 // of the file; maxSecretBytes when 0
	files  *safefile.Steady
}

// IsSet reports whether a secret is configured.
func (r SecretRef) IsSet() bool { return r.file != "" || r.env != "" || !r.inline.IsZero() }

// Path returns the file to watch, or "" if the secret is not in a file.
func (r SecretRef) Path() string { return r.file }

// String says where the secret is, and not what it is.
func (r SecretRef) String() string {
	switch {
	case r.file != "":
		return "file " + r.file
	case r.env != "":
		return "environment variable " + r.env
	}
	return r.inline.String()
}

// Format implements fmt.Formatter for every verb alike.
func (r SecretRef) Format(f fmt.State, _ rune) { io.WriteString(f, r.String()) } //nolint:errcheck // fmt.State's Write never fails

// MarshalText implements encoding.TextMarshaler, and so JSON and slog.
func (r SecretRef) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// Load returns the secret, reading its file again. A byte order mark, and one line end at
// the end of a file, are not part of the secret. Its errors are *Error and name key and server.
func (r SecretRef) Load() (Secret, error) {
	value, empty := r.inline.Reveal(), r.newError(MissingKey, emptyHint)
	switch {
	case r.file != "":
		content, err := r.files.Read(r.file, cmp.Or(r.limit, maxSecretBytes))
		if err != nil {
			return Secret{}, r.newError(InvalidValue, "%v", err)
		}
		if value, err = secret.OfFile(content); err != nil {
			return Secret{}, r.newError(InvalidValue, "file %q %v", r.file, err)
		}
		empty = r.newError(MissingKey, "file %q is empty", r.file)
	case r.env != "":
		if value, _ = r.getenv(r.env); len(value) > maxSecretBytes {
			return Secret{}, r.newError(InvalidValue, "environment variable %q is larger than 64 KiB", r.env)
		}
		empty = r.newError(MissingVariable, "environment variable %q is not set or empty", r.env)
	}
	if value == "" {
		return Secret{}, empty
	}
	return NewSecret(value), nil
}

// loadIfSet is Load for a password, which may be absent.
func (r SecretRef) loadIfSet() (Secret, error) {
	if !r.IsSet() {
		return Secret{}, nil
	}
	return r.Load()
}

// emptyHint is said of an empty string where one is required. Orthanc replaces
// an unset ${VAR} by nothing, silently.
const emptyHint = "is empty; is ${VAR} set?"

func (r SecretRef) newError(code Code, format string, args ...any) error {
	return &Error{code, r.at.newWarning(format, args...)}
}

// LoadKey returns the secret decoded from base64 of at least 32 bytes; both
// alphabets, padded or not.
func (r SecretRef) LoadKey() ([]byte, error) {
	text, err := r.Load()
	if err != nil {
		return nil, err
	}
	key, err := secret.Key(text.Reveal())
	if err != nil {
		return nil, r.newError(InvalidValue, "%v", err)
	}
	return key, nil
}

// maxKeys is how many secrets a cluster may have at once: the old, the new, and
// one more for a rotation that was interrupted.
const maxKeys = 3

// KeyRing is the secrets of a cluster, the one used for sending first.
type KeyRing struct{ refs []SecretRef }

// IsSet reports whether any secret is configured.
func (k KeyRing) IsSet() bool { return len(k.refs) > 0 }

// Paths returns the files to watch.
func (k KeyRing) Paths() (paths []string) {
	for _, ref := range k.refs {
		if ref.file != "" {
			paths = append(paths, ref.file)
		}
	}
	return paths
}

// Load returns the decoded secrets, at most three, reading files again. A file
// may hold several, one a line, so that a rotation needs no restart.
func (k KeyRing) Load() ([][]byte, error) {
	var keys [][]byte
	for _, ref := range k.refs {
		text, err := ref.Load()
		if err != nil {
			return nil, err
		}
		found, err := secret.Keys(text.Reveal())
		if err != nil {
			return nil, ref.newError(InvalidValue, "%v", err)
		}
		keys = append(keys, found...)
	}
	if len(keys) > maxKeys {
		return nil, k.refs[0].newError(InvalidValue, "found %d secrets; allowed: at most %d", len(keys), maxKeys)
	}
	return keys, nil
}
