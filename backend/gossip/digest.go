package gossip

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/internal/wireformat"
)

// A digest is an anti-entropy summary of a node's state. It consists of the version, the node's ID,
// and fixed-length records. Sizes below are in bytes, and integers are big-endian.
//
//	version 1 | id length 1 | id
//	'E' key prefix 8 | generation 8 | id 16 | remaining ms 4     an entry
//	'F' key prefix 8 | generation 8 | remaining ms 4             a floor
//	'B' key prefix 8 | remaining ms 4 | code 8, zero padded      a backoff
//	'C' key prefix 8 | generation 8 | id 16 | server 8 | MAC 8   a rejected token is being replaced
//
// A digest carries no token and is not trusted: the receiver fetches anything new with a request,
// and validates the response. A rejection record is the exception, because it takes effect without
// a request. It has its own MAC, over the fields between the key prefix and the MAC.
const (
	recEntry     = 'E'
	recFloor     = 'F'
	recBackoff   = 'B'
	recRejection = 'C'
	codeLen      = 8
	proofLen     = 8
	// maxDigestSize limits the digest in a full state exchange (protocol.md, Digests).
	maxDigestSize = 64 << 10
)

// keyPrefix is the first 8 bytes of a key. That is enough to identify one of a fleet's few keys,
// without revealing the key to a reader.
type keyPrefix [8]byte

func prefixOf(key string) (p keyPrefix, ok bool) {
	if !backend.IsKey(key) {
		return p, false
	}
	_, err := hex.Decode(p[:], []byte(key[:16]))
	return p, err == nil
}

// digestRecord is one record of a digest. The comments say which kinds use a field.
type digestRecord struct {
	kind      byte
	prefix    keyPrefix
	stamp     backend.Stamp  // 'E', 'C'; 'F' uses its Gen
	server    backend.Server // 'C'
	remaining time.Duration  // 'E', 'F', 'B'
	code      string         // 'B'
	proof     [proofLen]byte // 'C'
}

// beginDigest returns the start of a digest from the node with the given ID. Append records to it
// with appendTo.
func beginDigest(id string) []byte {
	return append([]byte{protocolVersion, byte(len(id))}, id...) //nolint:gosec // An instance ID has 16 digits.
}

func appendMillis(b []byte, d time.Duration) []byte {
	return binary.BigEndian.AppendUint32(b, uint32(max(0, d.Milliseconds()))) //nolint:gosec // lifetimes are at most a day
}

func (r digestRecord) appendTo(b []byte) []byte {
	b = append(append(b, r.kind), r.prefix[:]...)
	switch r.kind {
	case recEntry, recRejection:
		b = binary.BigEndian.AppendUint64(b, r.stamp.Gen)
		b = append(b, r.stamp.ID[:]...)
	case recFloor:
		b = binary.BigEndian.AppendUint64(b, r.stamp.Gen)
	}
	if r.kind == recRejection {
		return append(append(b, r.server[:]...), r.proof[:]...)
	}
	b = appendMillis(b, r.remaining)
	if r.kind == recBackoff {
		var code [codeLen]byte
		copy(code[:], r.code)
		b = append(b, code[:]...)
	}
	return b
}

// parseDigest returns the sender's ID and the records of a digest. It stops without an error at a
// record of an unknown kind, because the length of that record is unknown too.
func parseDigest(b []byte) (from string, out []digestRecord, err error) {
	if len(b) < 2 || len(b) > maxDigestSize || len(b) < 2+int(b[1]) {
		return "", nil, fmt.Errorf("%w: its summary of cached tokens has an unexpected size of %d bytes", errMalformed, len(b))
	}
	from, b = string(b[2:2+int(b[1])]), b[2+int(b[1]):]
	for len(b) > 0 {
		r, rest, err := parseRecord(b)
		if err != nil || r.kind == 0 {
			return from, out, err
		}
		out, b = append(out, r), rest
	}
	return from, out, nil
}

// recordLen is the encoded size of each kind of record.
var recordLen = map[byte]int{
	recEntry:     1 + 8 + 8 + 16 + 4,
	recFloor:     1 + 8 + 8 + 4,
	recRejection: 1 + 8 + 8 + 16 + 8 + proofLen,
	recBackoff:   1 + 8 + 4 + codeLen,
}

// parseRecord parses the first record in b. If its kind is unknown, it returns the zero record and
// no error.
func parseRecord(b []byte) (r digestRecord, rest []byte, err error) {
	n, known := recordLen[b[0]]
	if !known {
		return digestRecord{}, nil, nil
	}
	if len(b) < n {
		return digestRecord{}, nil, fmt.Errorf("%w: its summary of cached tokens is incomplete", errMalformed)
	}
	r.kind = b[0]
	copy(r.prefix[:], b[1:9])
	f := b[9:n]
	switch r.kind {
	case recEntry, recRejection:
		r.stamp.Gen = binary.BigEndian.Uint64(f)
		copy(r.stamp.ID[:], f[8:24])
		f = f[24:]
	case recFloor:
		r.stamp.Gen = binary.BigEndian.Uint64(f)
		f = f[8:]
	}
	if r.kind == recRejection {
		copy(r.server[:], f)
		copy(r.proof[:], f[8:])
		return r, b[n:], nil
	}
	r.remaining = min(time.Duration(binary.BigEndian.Uint32(f))*time.Millisecond, backend.MaxTTL)
	if r.kind == recBackoff {
		r.code = strings.TrimRight(string(f[4:]), "\x00")
		if !wireformat.IsCode(r.code) {
			return digestRecord{}, nil, fmt.Errorf("%w: invalid error code", errMalformed)
		}
	}
	return r, b[n:], nil
}
