// Package dicomweb understands as much of DICOMweb (DICOM PS3.18) as the proxy needs. It tells
// which operation a request is, counts the instances in a STOW-RS upload, and counts the stored
// and failed instances in the response. Both counters work on streams, in constant memory.
package dicomweb
