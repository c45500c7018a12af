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
	"io"
	"time"

	"orthanc-oauth/backend"
)

// A sealed value is
//
//	version (1) | lifetime in ms (8) | nonce (12) | AES-256-GCM of
//	  flags (1) | jitter in ms (8) | wall time of issue in s (8) | length of scheme (1) | scheme |
//	  length of tally (2) | tally | token
//
// with K, id, gen and everything before the nonce as associated data: an entry
// opens only under the name and the age limit it was sealed for.
const (
	sealVersion    = 1
	sealHeaderSize = 1 + 8
	sealFixedSize  = 1 + 8 + 8 + 1 + 2 // beside the texts

	flagAssumed  = 1 << 0
	flagRepeated = 1 << 1
)

// replaySlack is how long past its life a value is still taken, for the sake of
// nodes whose wall clocks differ. Real skew is minutes; a replay that matters is
// of a token that has been dead for days.
const replaySlack = 24 * time.Hour

var (
	// errForeign is a value that does not open: corrupt, from another version,
	// or not ours.
	errForeign = errors.New("value does not open")
	// errReplayed is a value whose token died long ago by this node's wall clock.
	errReplayed = errors.New("value was issued too long ago")
)

// tokenPayload is what a value holds.
type tokenPayload struct {
	token    string
	scheme   string
	lifetime time.Duration // from issue to expiry
	jitter   time.Duration
	issuedAt time.Time // wall; for refusing replays and nothing else
	assumed  bool
	repeated bool   // the provider sent the bytes it had sent before
	usage    string // what the fleet has asked for: see package tally
}

type tokenSealer struct {
	key         string // K
	aead        cipher.AEAD
	tokenIDKey  []byte // key of tokenID
	serverIDKey []byte // key of testServerConfig
	macKey      []byte // key of computeMAC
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
		return s, fmt.Errorf("seal: %w", err)
	}
	return s, nil
}

// tokenID returns the id of the acquisition that brought token. It is the same
// wherever and whenever these bytes are granted: a provider that caches hands
// them to several nodes, and again after they were refused, and none of those
// nodes need have seen them before. Without the credential it says nothing
// about the token.
func (s tokenSealer) tokenID(token string) (id backend.ID) {
	mac := hmac.New(sha256.New, s.tokenIDKey)
	io.WriteString(mac, token) //nolint:errcheck // a hash never fails
	copy(id[:], mac.Sum(nil))
	return id
}

// serverIDOf names a server's origin to those who share the credential, and says
// nothing about it to others.
func (s tokenSealer) serverIDOf(origin string) (out backend.Server) {
	mac := hmac.New(sha256.New, s.serverIDKey)
	io.WriteString(mac, origin) //nolint:errcheck // a hash never fails
	copy(out[:], mac.Sum(nil))
	return out
}

// computeMAC proves to others who have the credential that fields come from one of them.
func (s tokenSealer) computeMAC(fields ...string) []byte {
	mac := hmac.New(sha256.New, s.macKey)
	mac.Write(encodeFields(fields...))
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

// sealedSize is how many bytes the sealed value of v has.
func (s tokenSealer) sealedSize(v tokenPayload) int {
	return sealHeaderSize + s.aead.NonceSize() + sealFixedSize + len(v.scheme) + len(v.usage) + len(v.token) + s.aead.Overhead()
}

func (v tokenPayload) encode() []byte {
	var flags byte
	if v.assumed {
		flags |= flagAssumed
	}
	if v.repeated {
		flags |= flagRepeated
	}
	b := []byte{flags}
	b = binary.BigEndian.AppendUint64(b, uint64(v.jitter.Milliseconds()))
	b = binary.BigEndian.AppendUint64(b, uint64(v.issuedAt.Unix()))
	b = append(b, byte(len(v.scheme)))
	b = append(b, v.scheme...)
	b = binary.BigEndian.AppendUint16(b, uint16(len(v.usage))) //nolint:gosec // at most tally.MaxTold
	b = append(b, v.usage...)
	return append(b, v.token...)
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

// decodePayload reads what encode wrote. The bytes are authentic, but may be those of
// a member of another version.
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
		return -1 // refused by open; as a jitter it is none
	}
	return time.Duration(n) * time.Millisecond
}

// isTooOld reports whether the token died long before now.
func (v tokenPayload) isTooOld(now time.Time) bool {
	return now.After(v.issuedAt.Add(v.lifetime + replaySlack))
}
