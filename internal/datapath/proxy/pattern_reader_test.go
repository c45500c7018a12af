package proxy

import (
	"hash"
	"hash/crc32"
	"io"
)

func newChecksum() hash.Hash32 { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) }

// patternReader generates a body of pseudo-random bytes, and computes the checksum of the bytes
// that have been read.
type patternReader struct {
	remaining int64
	x         uint64
	sum       hash.Hash32
}

func newPatternReader(n int64) *patternReader {
	return &patternReader{remaining: n, x: 88172645463325252, sum: newChecksum()}
}

func (p *patternReader) Read(b []byte) (int, error) {
	if p.remaining == 0 {
		return 0, io.EOF
	}
	b = b[:min(int64(len(b)), p.remaining)]
	for i := range b {
		if i%8 == 0 { // xorshift
			p.x ^= p.x << 13
			p.x ^= p.x >> 7
			p.x ^= p.x << 17
		}
		b[i] = byte(p.x >> (8 * (i % 8)))
	}
	p.remaining -= int64(len(b))
	p.sum.Write(b)
	return len(b), nil
}
