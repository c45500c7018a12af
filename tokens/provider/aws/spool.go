package aws

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync/atomic"
)

var errSpoolFull = &fs.PathError{Op: "write", Path: "upload", Err: errors.New("too many uploads buffered; send fewer at a time")}

// uploadSpool keeps uploads on disk whose length or hash has to be known before they are
// sent. All of them share one bound.
type uploadSpool struct {
	dir      string
	maxBytes int64
	used     atomic.Int64
}

// spooledUpload is an upload on disk. Its file has no name: what ends this process ends it.
type spooledUpload struct {
	spool       *uploadSpool
	file        *os.File
	size        int64
	hash        string
	needsRemove bool // where a file that is open cannot lose its name
	freed       atomic.Bool
}

// storeUpload reads a body to its end.
func (s *uploadSpool) storeUpload(body io.Reader) (*spooledUpload, error) {
	file, err := os.CreateTemp(s.dir, "orthanc-oauth-*.upload")
	if err != nil {
		return nil, fmt.Errorf("keep upload on disk: %w", err)
	}
	h := &spooledUpload{spool: s, file: file, needsRemove: os.Remove(file.Name()) != nil}
	sum := sha256.New()
	if _, err := io.Copy(io.MultiWriter(h, sum), body); err != nil {
		h.release()
		return nil, fmt.Errorf("keep upload on disk: %w", err)
	}
	h.hash = hex.EncodeToString(sum.Sum(nil))
	return h, nil
}

// Write implements io.Writer, within the bound.
func (h *spooledUpload) Write(p []byte) (int, error) {
	n := int64(len(p))
	if h.spool.used.Add(n) > h.spool.maxBytes {
		h.spool.used.Add(-n)
		return 0, errSpoolFull
	}
	h.size += n
	return h.file.Write(p)
}

// newReader returns a reader from the beginning. Several may be at work: a transport goes on
// reading for an attempt that has been answered.
func (h *spooledUpload) newReader() io.ReadCloser {
	return io.NopCloser(io.NewSectionReader(h.file, 0, h.size))
}

// release gives the disk back. What fails here has been written and read, so nobody
// misses it.
func (h *spooledUpload) release() {
	if h == nil || h.freed.Swap(true) {
		return
	}
	h.spool.used.Add(-h.size)
	_ = h.file.Close()
	if h.needsRemove {
		_ = os.Remove(h.file.Name())
	}
}
