package dicomweb

import (
	"slices"
	"sync"
)

// ImageScanner identifies the images of a multipart upload while it is streamed. It keeps only the
// identifiers of the current image. It is safe for concurrent use, because an archive can respond
// while the upload is still being read.
//
// DICOM libraries for Go are not used, because they need a blocking reader and parse the whole
// dataset.
type ImageScanner struct {
	mu     sync.Mutex
	parts  *InstanceCounter
	images []Image

	head         headParser
	isIdentified bool // The current file is in images already.
}

// NewImageScanner returns a scanner for a body of this content type. It finds no images if the type
// is not multipart.
func NewImageScanner(contentType string) *ImageScanner {
	s := &ImageScanner{parts: NewInstanceCounter(contentType), head: newHeadParser(nil)}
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

// First returns what is known of the first image, and whether the rest of the upload cannot change that.
func (s *ImageScanner) First() (image Image, isFinal bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.images) > 0 {
		return s.images[0], true
	}
	return s.head.image(), false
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
	if !s.isIdentified && s.head.feed(piece, isLast) {
		s.images = append(s.images, s.head.image())
		s.isIdentified = true
	}
	if isLast {
		s.head = newHeadParser(s.head.buffer)
		s.isIdentified = false
	}
}
