// Package wireformat validates the values that the gossip and Redis backends read from other processes.
package wireformat

import (
	"encoding/hex"
	"fmt"
	"strings"

	"orthanc-oauth/backend"
)

// maxCodeLen is the maximum length of an error code. All existing codes are shorter.
const maxCodeLen = 16

// IsCode reports whether s has the form of an error code: 1 to 16 characters out of A-Z, 0-9 and
// the hyphen. Codes must be validated because they end up in logs and responses, and any peer or
// any writer to Redis can choose them.
func IsCode(s string) bool {
	return s != "" && len(s) <= maxCodeLen && strings.Trim(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-") == ""
}

// ParseID parses the format that [backend.ID.String] returns.
func ParseID(s string) (backend.ID, error) {
	var id backend.ID
	if len(s) != hex.EncodedLen(len(id)) {
		return backend.ID{}, fmt.Errorf("the token ID has %d characters, but must have %d", len(s), hex.EncodedLen(len(id)))
	}
	if _, err := hex.Decode(id[:], []byte(s)); err != nil {
		return backend.ID{}, fmt.Errorf("the token ID is not hexadecimal: %w", err)
	}
	return id, nil
}
