package secret

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// OfFile returns the secret that a file with this content holds. It strips a byte order mark and
// one trailing line ending. It returns an error if the content is UTF-16 or contains a control
// character other than a tab or a line ending.
func OfFile(content []byte) (string, error) {
	content = bytes.TrimPrefix(content, []byte("\ufeff"))
	if problem := describeInvalidBytes(content); problem != "" {
		return "", errors.New(problem)
	}
	value := strings.TrimSuffix(string(content), "\n")
	return strings.TrimSuffix(value, "\r"), nil
}

// IsUTF16 reports whether content starts with a UTF-16 byte order mark, as files written by
// PowerShell's redirection do.
func IsUTF16(content []byte) bool {
	return bytes.HasPrefix(content, []byte("\xff\xfe")) || bytes.HasPrefix(content, []byte("\xfe\xff"))
}

// UTF16Advice is the error text for a UTF-16 file. It is meant to follow the name of the file.
const UTF16Advice = "is UTF-16; save it as UTF-8 (PowerShell: Set-Content -Encoding ascii)"

// describeInvalidBytes returns an error text if content is UTF-16 or has a control character, and
// "" otherwise. No secret contains such bytes. An editor or a shell redirection may have added
// them, and they would invisibly change the secret.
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

// minKeyBytes is the minimum length of a gossip or encryption key. It matches the key size of
// AES-256 and HKDF-SHA-256.
const minKeyBytes = 32

// Key decodes a base64 key of at least 32 bytes. It accepts the standard and the URL alphabet, with
// or without padding.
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

// Keys decodes one key per line, as Key does. It skips blank lines.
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
