package secret

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"orthanc-oauth/internal/util/textfile"
)

// OfFile returns the secret that a file with this content holds. It decodes the file with
// textfile.Decode, and strips one trailing line ending.
//
// It returns an error if the text contains a damaged character, or a control character other than a
// tab or a line ending. No secret contains those. An editor or a shell redirection may have added
// them, and they would invisibly change the secret.
func OfFile(content []byte) (string, error) {
	text := string(textfile.Decode(content))
	if text != string(content) && strings.Contains(text, "\ufffd") {
		return "", errors.New("contains a damaged character; create the file again as UTF-8")
	}
	for i, c := range []byte(text) {
		lineEnd := c == '\n' || strings.HasPrefix(text[i:], "\r\n")
		if (c < ' ' || c == 0x7f) && c != '\t' && !lineEnd {
			return "", fmt.Errorf("contains a control character (byte %d is 0x%02X); create the file again as UTF-8", i+1, c)
		}
	}
	return strings.TrimSuffix(strings.TrimSuffix(text, "\n"), "\r"), nil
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
