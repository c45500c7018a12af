package aws

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync/atomic"
)

// ErrSpoolFull is the cause of a [SpoolError] if the buffered uploads would exceed TransportConfig.SpoolBytes.
var ErrSpoolFull = errors.New("the temporary files of uploads to AWS have reached their size limit")

// SpoolError means that an upload could not be buffered on this machine. The request was not sent.
type SpoolError struct {
	Dir string // the folder for the temporary files
	Err error
}

// Error implements error.
func (e *SpoolError) Error() string {
	return fmt.Sprintf("cannot buffer an upload to AWS in the temporary folder %s: %v", e.Dir, e.Err)
}

// Unwrap returns the cause.
func (e *SpoolError) Unwrap() error { return e.Err }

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

func (s *uploadSpool) folder() string { return cmp.Or(s.dir, os.TempDir()) }

// newError returns a SpoolError. It leaves out the file's random name, so that equal failures have equal texts.
func (s *uploadSpool) newError(cause error) error {
	if withName, ok := errors.AsType[*fs.PathError](cause); ok {
		cause = withName.Err
	}
	return &SpoolError{Dir: s.folder(), Err: cause}
}

// storeUpload copies body to a temporary file and computes its hash.
func (s *uploadSpool) storeUpload(body io.Reader) (*spooledUpload, error) {
	file, err := os.CreateTemp(s.dir, "orthanc-oauth-*.upload")
	if err != nil {
		return nil, s.newError(err)
	}
	upload := &spooledUpload{spool: s, file: file, needsRemove: os.Remove(file.Name()) != nil}
	sum := sha256.New()
	if _, err := io.Copy(io.MultiWriter(upload, sum), body); err != nil {
		upload.release()
		if _, isLocal := errors.AsType[*SpoolError](err); isLocal {
			return nil, err
		}
		return nil, fmt.Errorf("cannot read the upload: %w", err)
	}
	upload.hash = hex.EncodeToString(sum.Sum(nil))
	return upload, nil
}

// Write implements io.Writer. It fails if the spool's size limit would be exceeded.
func (u *spooledUpload) Write(p []byte) (int, error) {
	n := int64(len(p))
	if u.spool.used.Add(n) > u.spool.maxBytes {
		u.spool.used.Add(-n)
		return 0, u.spool.newError(ErrSpoolFull)
	}
	u.size += n
	written, err := u.file.Write(p)
	if err != nil {
		return written, u.spool.newError(err)
	}
	return written, nil
}

// newReader returns an independent reader of the whole upload. Several can be active at once,
// because a transport may keep reading for an attempt that already has its response.
func (u *spooledUpload) newReader() io.ReadCloser {
	return io.NopCloser(io.NewSectionReader(u.file, 0, u.size))
}

// release frees the disk space. It may be called on nil, and more than once. Errors are ignored,
// because the data is no longer needed.
func (u *spooledUpload) release() {
	if u == nil || u.freed.Swap(true) {
		return
	}
	u.spool.used.Add(-u.size)
	_ = u.file.Close()
	if u.needsRemove {
		_ = os.Remove(u.file.Name())
	}
}
