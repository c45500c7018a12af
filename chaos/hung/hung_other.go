//go:build !linux

package hung

import "errors"

// Mount is supported only on Linux.
func Mount(string) (end func(), err error) { return nil, errors.ErrUnsupported }
