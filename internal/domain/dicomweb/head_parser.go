package dicomweb

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"io"
)

const (
	// parseStep is how much of a file is copied for the parser at a time. It is enough to identify most images.
	parseStep = 4 << 10
	// maxDeflatedHead bounds the part of a deflated dataset that is searched, both before and after inflating it.
	// Its values cannot be skipped as they stream by, because package flate needs a blocking reader.
	maxDeflatedHead = 4 << 20
)

// fileSection is a part of a DICOM file (PS3.10, 7).
type fileSection int

const (
	inPreamble fileSection = iota
	inMetaInformation
	inDeflatedDataset
	beforeDataset
	inDataset
	afterIdentifiers
)

// headParser finds the identifiers of a DICOM file while the file is streamed. It skips all other values, so
// their size costs no memory.
type headParser struct {
	section fileSection
	reader  elementReader
	values  map[uint32]string
	buffer  []byte // It holds reader.data.

	inflateAt int // The next attempt at a deflated dataset needs this many bytes.
}

// newHeadParser returns a parser for one file. It overwrites buffer, which may be nil.
func newHeadParser(buffer []byte) headParser {
	return headParser{
		reader: elementReader{order: binary.LittleEndian, explicit: true},
		values: map[uint32]string{}, buffer: buffer[:0], inflateAt: parseStep,
	}
}

// feed takes the next piece of the file, and reports whether the image is final. IsLast is true for the piece
// that ends the file.
func (p *headParser) feed(piece []byte, isLast bool) (isFinal bool) {
	for piece = p.reader.skipValue(piece); len(piece) > 0 && p.section != afterIdentifiers; piece = p.reader.skipValue(piece) {
		n := min(len(piece), parseStep)
		if len(p.reader.data) < len(p.buffer) { // The parser has read some of the buffer.
			p.buffer = append(p.buffer[:0], p.reader.data...)
		}
		p.buffer = append(p.buffer, piece[:n]...)
		p.reader.data = p.buffer
		piece = piece[n:]
		for p.advance() {
		}
		if p.section == inDeflatedDataset && len(p.reader.data) >= p.inflateAt {
			if p.inflate() || p.inflateAt >= maxDeflatedHead {
				return true
			}
			p.inflateAt *= 2
		}
	}
	if isLast && p.section == inDeflatedDataset {
		p.inflate()
	}
	return isLast || p.section == afterIdentifiers
}

// advance reads an element or enters the next section. It reports false if it cannot go on with the data so far.
func (p *headParser) advance() bool {
	r := &p.reader
	switch p.section {
	case inPreamble:
		if len(r.data) < preambleLength+len("DICM") {
			return false
		}
		if rest, hasPreamble := bytes.CutPrefix(r.data[preambleLength:], []byte("DICM")); hasPreamble {
			r.data = rest
		}
		p.section = inMetaInformation
	case inMetaInformation:
		if len(r.data) < 2 || bytes.HasPrefix(r.data, []byte{2, 0}) {
			return r.readInto(p.values)
		}
		p.section = beforeDataset
		if p.values[tagTransferSyntax] == deflatedSyntax {
			p.section = inDeflatedDataset
		}
	case beforeDataset:
		if !r.detectEncoding() {
			return false
		}
		p.section = inDataset
	case inDataset:
		for r.lastTag < tagSeriesUID {
			if !r.readInto(p.values) {
				return false
			}
		}
		p.section = afterIdentifiers
	default:
		return false
	}
	return true
}

// inflate parses a deflated dataset from its beginning, and reports whether it has reached the last identifier.
func (p *headParser) inflate() bool {
	deflated := p.reader.data[:min(len(p.reader.data), maxDeflatedHead)]
	data, _ := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(deflated)), maxDeflatedHead)) // The stream is normally cut off.
	attempt := headParser{section: beforeDataset, reader: elementReader{data: data}, values: p.values}
	for tag := range p.values {
		if tag > tagTransferSyntax { // An earlier attempt has found it, so it would count as repeated.
			delete(p.values, tag)
		}
	}
	for attempt.advance() {
	}
	if attempt.section == afterIdentifiers {
		p.section = afterIdentifiers
		p.reader = attempt.reader
	}
	return p.section == afterIdentifiers
}

// image returns what is known of the file. It is uncertain until the last identifier has been read.
func (p *headParser) image() Image {
	if p.section == inPreamble {
		return Image{Uncertain: true}
	}
	image := imageOf(p.values)
	_, hasPatientID := p.values[tagPatientID] // Orthanc also finds one that follows the other identifiers.
	isRegular := p.section == afterIdentifiers && !p.reader.isIrregular
	image.Uncertain = !isRegular || !hasPatientID || !hasPlainIdentifiers(p.values)
	return image
}
