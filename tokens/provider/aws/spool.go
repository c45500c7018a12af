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

// uploadSpool buffers uploads on disk if their length or hash must be known before they are sent.
// All uploads share one size limit.
type uploadSpool struct {
	dir      string
	maxBytes int64
	used     atomic.Int64
}

// spooledUpload is an upload on disk. Its file is unlinked at once, so it disappears with the
// process.
type spooledUpload struct {
	spool       *uploadSpool
	file        *os.File
	size        int64
	hash        string
	needsRemove bool // the operating system could not unlink the open file
	freed       atomic.Bool
}

// storeUpload copies body to a temporary file and computes its hash.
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

// Write implements io.Writer. It fails if the spool's size limit would be exceeded.
func (h *spooledUpload) Write(p []byte) (int, error) {
	n := int64(len(p))
	if h.spool.used.Add(n) > h.spool.maxBytes {
		h.spool.used.Add(-n)
		return 0, errSpoolFull
	}
	h.size += n
	return h.file.Write(p)
}

// newReader returns an independent reader of the whole upload. Several can be active at once,
// because a transport may keep reading for an attempt that already has its response.
func (h *spooledUpload) newReader() io.ReadCloser {
	return io.NopCloser(io.NewSectionReader(h.file, 0, h.size))
}

// release frees the disk space. It may be called on nil, and more than once. Errors are ignored,
// because the data is no longer needed.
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
