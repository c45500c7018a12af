package tokens

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"orthanc-oauth/backend"
)

// Tokens are sealed (encrypted and authenticated) before they reach a backend. The format, with
// sizes in bytes, is
//
//	version (1) | lifetime in ms (8) | nonce (12) | AES-256-GCM of
//	  flags (1) | jitter in ms (8) | wall time of issue in s (8) | length of scheme (1) | scheme |
//	  length of usage counts (2) | usage counts | token
//
// The associated data are the cache key, the stamp (version: token ID and generation) and
// everything before the nonce. An entry therefore opens only with the key, stamp and lifetime that
// it was sealed for.
const (
	sealVersion    = 1
	sealHeaderSize = 1 + 8
	sealFixedSize  = 1 + 8 + 8 + 1 + 2 // the payload without its variable-length fields

	flagAssumed  = 1 << 0
	flagRepeated = 1 << 1
)

// replaySlack is how long after its expiry by the wall clock a sealed token is still accepted,
// because the nodes' wall clocks may differ. Real skew is minutes, while a replay attack that
// matters uses a token that expired days ago.
const replaySlack = 24 * time.Hour

var (
	// errForeign means that a value cannot be opened: it is corrupt, from another version, or not
	// sealed with this credential.
	errForeign = errors.New("the cached token cannot be decrypted")
	// errReplayed means that a value's token expired long ago by this node's wall clock.
	errReplayed = errors.New("the cached token was issued too long ago")
)

// tokenPayload is the content of a sealed value.
type tokenPayload struct {
	token    string
	scheme   string
	lifetime time.Duration // from issue to expiry
	jitter   time.Duration
	issuedAt time.Time // wall clock; used only to detect replays
	assumed  bool
	repeated bool   // the provider had sent the same token before
	usage    string // the fleet's token request counts, encoded by package usage
}

// tokenSealer holds the keys derived from a credential. It seals and opens tokens, and computes IDs
// and MACs.
type tokenSealer struct {
	key         string // the cache key
	aead        cipher.AEAD
	tokenIDKey  []byte // HMAC key of tokenID
	serverIDKey []byte // HMAC key of serverIDOf
	macKey      []byte // HMAC key of computeMAC
}

func newSealer(c Credential) (s tokenSealer, err error) {
	if s.key, err = c.cacheKey(); err != nil {
		return s, err
	}
	var secret []byte
	for use, key := range map[string]*[]byte{"seal": &secret, "id": &s.tokenIDKey, "server": &s.serverIDKey, "peers": &s.macKey} {
		if *key, err = c.deriveSubkey(use); err != nil {
			return s, err
		}
	}
	block, err := aes.NewCipher(secret)
	if err == nil {
		s.aead, err = cipher.NewGCM(block)
	}
	if err != nil {
		return s, fmt.Errorf("cannot encrypt the token for the cache: %w", err)
	}
	return s, nil
}

// tokenID returns the ID of a token, which is the same on every node and at any time. A caching
// provider gives the same token to several nodes, even after it was rejected, and those nodes may
// never have seen it before. Without the credential, the ID reveals nothing about the token.
func (s tokenSealer) tokenID(token string) backend.ID {
	return backend.ID(hmacSHA256(s.tokenIDKey, []byte(token)))
}

// serverIDOf returns the ID of a server's origin. Nodes with the same credential compute the same
// ID, and it reveals nothing about the origin to others.
func (s tokenSealer) serverIDOf(origin string) backend.Server {
	return backend.Server(hmacSHA256(s.serverIDKey, []byte(origin)))
}

// computeMAC authenticates fields to other nodes that have the same credential.
func (s tokenSealer) computeMAC(fields ...string) []byte {
	return hmacSHA256(s.macKey, encodeFields(fields...))
}

func hmacSHA256(key, message []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(message)
	return mac.Sum(nil)
}

func (s tokenSealer) associatedData(stamp backend.Stamp, header []byte) []byte {
	ad := encodeFields(sealLabel, s.key)
	ad = append(ad, stamp.ID[:]...)
	ad = binary.BigEndian.AppendUint64(ad, stamp.Gen)
	return append(ad, header...)
}

func (s tokenSealer) seal(stamp backend.Stamp, v tokenPayload) []byte {
	header := binary.BigEndian.AppendUint64([]byte{sealVersion}, uint64(v.lifetime.Milliseconds()))
	nonce := make([]byte, s.aead.NonceSize())
	rand.Read(nonce)
	out := bytes.Join([][]byte{header, nonce}, nil)
	return s.aead.Seal(out, nonce, v.encode(), s.associatedData(stamp, header))
}

// sealedSize returns the size of v in bytes once it is sealed.
func (s tokenSealer) sealedSize(v tokenPayload) int {
	return sealHeaderSize + s.aead.NonceSize() + sealFixedSize + len(v.scheme) + len(v.usage) + len(v.token) + s.aead.Overhead()
}

func (p tokenPayload) encode() []byte {
	var flags byte
	if p.assumed {
		flags |= flagAssumed
	}
	if p.repeated {
		flags |= flagRepeated
	}
	b := []byte{flags}
	b = binary.BigEndian.AppendUint64(b, uint64(p.jitter.Milliseconds()))
	b = binary.BigEndian.AppendUint64(b, uint64(p.issuedAt.Unix()))
	b = append(b, byte(len(p.scheme)))
	b = append(b, p.scheme...)
	b = binary.BigEndian.AppendUint16(b, uint16(len(p.usage))) //nolint:gosec // at most usage.MaxEncodedSize
	b = append(b, p.usage...)
	return append(b, p.token...)
}

func (s tokenSealer) open(e backend.Entry) (tokenPayload, error) {
	n := s.aead.NonceSize()
	if len(e.Value) < sealHeaderSize+n || e.Value[0] != sealVersion {
		return tokenPayload{}, errForeign
	}
	header, rest := e.Value[:sealHeaderSize], e.Value[sealHeaderSize:]
	plain, err := s.aead.Open(nil, rest[:n], rest[n:], s.associatedData(e.Stamp, header))
	if err != nil {
		return tokenPayload{}, errForeign // the cause is always "authentication failed"
	}
	v, err := decodePayload(plain)
	if err != nil {
		return tokenPayload{}, err
	}
	v.lifetime = decodeMillis(header[1:])
	if v.lifetime <= 0 || v.lifetime > backend.MaxTTL || e.ID != s.tokenID(v.token) {
		return tokenPayload{}, errForeign
	}
	return v, nil
}

// decodePayload is the inverse of tokenPayload.encode. The bytes are authentic, but may come from a
// node of another version.
func decodePayload(b []byte) (tokenPayload, error) {
	if len(b) < sealFixedSize {
		return tokenPayload{}, errForeign
	}
	v := tokenPayload{
		assumed:  b[0]&flagAssumed != 0,
		repeated: b[0]&flagRepeated != 0,
		jitter:   decodeMillis(b[1:9]),
		issuedAt: time.Unix(int64(binary.BigEndian.Uint64(b[9:17])), 0),
	}
	n, rest := int(b[17]), b[18:]
	if len(rest) < n+2 {
		return tokenPayload{}, errForeign
	}
	v.scheme, rest = string(rest[:n]), rest[n:]
	n, rest = int(binary.BigEndian.Uint16(rest)), rest[2:]
	if len(rest) <= n {
		return tokenPayload{}, errForeign
	}
	v.usage, v.token = string(rest[:n]), string(rest[n:])
	return v, nil
}

func decodeMillis(b []byte) time.Duration {
	const limit = uint64(backend.MaxTTL / time.Millisecond)
	n := binary.BigEndian.Uint64(b)
	if n > limit {
		return -1 // open fails for such a lifetime, and such a jitter counts as 0
	}
	return time.Duration(n) * time.Millisecond
}

// isTooOld reports whether the token expired more than replaySlack before now.
func (p tokenPayload) isTooOld(now time.Time) bool {
	return now.After(p.issuedAt.Add(p.lifetime + replaySlack))
}
