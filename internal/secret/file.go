package secret

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// OfFile returns the secret in a file with this content. A byte order mark, and one line
// end at the end, are not part of it.
func OfFile(content []byte) (string, error) {
	content = bytes.TrimPrefix(content, []byte("\ufeff"))
	if problem := describeInvalidBytes(content); problem != "" {
		return "", errors.New(problem)
	}
	value := strings.TrimSuffix(string(content), "\n")
	return strings.TrimSuffix(value, "\r"), nil
}

// IsUTF16 knows what PowerShell's redirections write.
func IsUTF16(content []byte) bool {
	return bytes.HasPrefix(content, []byte("\xff\xfe")) || bytes.HasPrefix(content, []byte("\xfe\xff"))
}

// UTF16Advice says what to do about such a file.
const UTF16Advice = "is UTF-16; save it as UTF-8 (PowerShell: Set-Content -Encoding ascii)"

// describeInvalidBytes says what in a file with a secret no secret holds, and editors or
// redirections put there: it would be another secret, and nobody would see why.
func describeInvalidBytes(content []byte) string {
	if IsUTF16(content) {
		return UTF16Advice
	}
	for i, c := range content {
		lineEnd := c == '\n' || c == '\r' && i+1 < len(content) && content[i+1] == '\n'
		if (c < ' ' || c == 0x7f) && c != '\t' && !lineEnd {
			return fmt.Sprintf("contains a control character (byte %d is 0x%02X); create the file again", i+1, c)
		}
	}
	return ""
}

// minKeyBytes is the least number of random bytes in a key of the cluster's or of
// sealing: as much as AES-256 and HKDF-SHA-256 use.
const minKeyBytes = 32

// Key decodes base64 of at least 32 bytes; both alphabets, padded or not.
func Key(text string) ([]byte, error) {
	text = strings.TrimRight(strings.TrimSpace(text), "=")
	text = strings.NewReplacer("-", "+", "_", "/").Replace(text)
	key, err := base64.RawStdEncoding.DecodeString(text)
	if err != nil {
		return nil, errors.New("is not base64; make one with: orthanc-oauth keygen")
	}
	if len(key) < minKeyBytes {
		return nil, fmt.Errorf("found base64 of %d bytes; allowed: at least %d, made with: orthanc-oauth keygen", len(key), minKeyBytes)
	}
	return key, nil
}

// Keys decodes a key in each line that is not blank.
func Keys(text string) (keys [][]byte, err error) {
	for line := range strings.Lines(text) {
		if strings.TrimSpace(line) == "" {
			continue
		}
		key, err := Key(line)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}
