package dicomweb

import (
	"slices"
	"sync"
)

// firstHeadLength is enough to identify most images. The scanner doubles it for the others.
const firstHeadLength = 4 << 10

// ImageScanner identifies the images of a multipart upload while it is streamed. It keeps only the
// beginning of the current image. It is safe for concurrent use, because an archive can respond
// while the upload is still being read.
//
// DICOM libraries for Go are not used, because they need a blocking reader and parse the whole
// dataset.
type ImageScanner struct {
	mu     sync.Mutex
	parts  *InstanceCounter
	images []Image

	head       []byte
	headLength int // The next attempt needs this many bytes. It is 0 once the image is identified.
}

// NewImageScanner returns a scanner for a body of this content type. It finds no images if the type
// is not multipart.
func NewImageScanner(contentType string) *ImageScanner {
	s := &ImageScanner{parts: NewInstanceCounter(contentType), headLength: firstHeadLength}
	if s.parts != nil {
		s.parts.onContent = s.scanContent
	}
	return s
}

// Write implements io.Writer. It takes the next piece of the upload, and never fails.
func (s *ImageScanner) Write(piece []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.parts != nil {
		s.parts.Feed(piece)
	}
	return len(piece), nil
}

// Images returns the images that have been identified so far, in the order of the upload.
func (s *ImageScanner) Images() []Image {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.images)
}

// IsComplete reports whether the scanner has seen the end of the upload.
func (s *ImageScanner) IsComplete() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, isKnown := s.parts.Count()
	return isKnown
}

// scanContent takes a piece of a file. IsLast is true for the piece that ends the file.
func (s *ImageScanner) scanContent(piece []byte, isLast bool) {
	for s.headLength > 0 {
		n := min(len(piece), s.headLength-len(s.head))
		s.head = append(s.head, piece[:n]...)
		piece = piece[n:]
		hasWholeFile := isLast && len(piece) == 0
		if len(s.head) < s.headLength && !hasWholeFile {
			return
		}
		s.headLength *= 2
		if image, complete := identifyImage(s.head); complete || hasWholeFile || len(s.head) >= MaxHeadLength {
			s.images = append(s.images, image)
			s.headLength = 0
		}
	}
	if isLast {
		s.head = s.head[:0]
		s.headLength = firstHeadLength
	}
}
