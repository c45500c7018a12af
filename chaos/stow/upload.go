package stow

import (
	"bufio"
	"errors"
	"io"
	"mime"
	"mime/multipart"
	"net/http"

	"orthanc-oauth/internal/testkit/idptest"
)

// headBytes is how much of each image is kept. It covers the UIDs, and spares the memory for the pixels.
const headBytes = 8 << 10

// readUpload returns the instances of a STOW-RS request, including those that it has read before an error.
func readUpload(r *http.Request) (instances []idptest.Instance, err error) {
	_, params, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil {
		return nil, err
	}
	for parts := multipart.NewReader(bufio.NewReaderSize(r.Body, 64<<10), params["boundary"]); ; {
		part, err := parts.NextRawPart()
		if err == io.EOF { //nolint:errorlint // A wrapped EOF means that the request broke off.
			_, err = io.Copy(io.Discard, r.Body) // Only then does net/http notice a closed connection.
			return instances, err
		}
		if err != nil {
			return instances, err
		}
		raw, readErr := io.ReadAll(io.LimitReader(part, headBytes))
		_, skipErr := io.Copy(io.Discard, part)
		instance, parseErr := idptest.ParseInstance(raw)
		if err := errors.Join(readErr, skipErr, parseErr); err != nil {
			return instances, err
		}
		instances = append(instances, instance)
	}
}
