package httpauth

import (
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/crypto/bcrypt"
)

// passwordHash is the bcrypt or PBKDF2 hash from one line of a users file.
type passwordHash struct {
	text string // the hash as written in the file
	work int    // the approximate cost of a check, in PBKDF2 iterations

	bcrypt     bool
	iterations int // iterations, salt and sum are set only for PBKDF2
	salt, sum  []byte
}

// These are the cost parameters of hashes. Checking a hash from HashPassword takes about 0.2 s on
// one core. The upper limits ensure that a hash from another tool takes at most a few seconds.
const (
	bcryptCost    = 12
	minBcryptCost = 5 // the default of htpasswd
	maxBcryptCost = 15

	hashScheme     = "pbkdf2-sha256"
	hashIterations = 600_000 // OWASP, 2023
	minIterations  = 10_000
	maxIterations  = 10_000_000

	bcryptWork = 150 // the number of PBKDF2 iterations that cost as much as one bcrypt round
)

// maxBcryptPasswordLen is the number of bytes of a password that bcrypt uses.
const maxBcryptPasswordLen = 72

// HashPassword returns the hash of a password for a users file. It uses bcrypt, in the format of
// htpasswd -B, or PBKDF2 if the password is too long for bcrypt.
func HashPassword(password string) (string, error) {
	if len(password) > maxBcryptPasswordLen {
		return pbkdf2Hash(password, hashIterations)
	}
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcryptCost)
	if err != nil {
		return "", fmt.Errorf("cannot hash the password: %w", err)
	}
	return "$2y$" + strings.TrimPrefix(string(hash), "$2a$"), nil // $2y$ and $2a$ name the same algorithm
}

func pbkdf2Hash(password string, iterations int) (string, error) {
	salt := make([]byte, 16)
	rand.Read(salt) // crypto/rand.Read never fails since Go 1.24
	sum, err := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size)
	if err != nil {
		return "", fmt.Errorf("cannot hash the password: %w", err)
	}
	return fmt.Sprintf("$%s$%d$%s$%s", hashScheme, iterations, encodePasslibBase64(salt), encodePasslibBase64(sum)), nil
}

func (h passwordHash) matches(password string) bool {
	if h.bcrypt {
		return len(password) <= maxBcryptPasswordLen && bcrypt.CompareHashAndPassword([]byte(h.text), []byte(password)) == nil
	}
	sum, err := pbkdf2.Key(sha256.New, password, h.salt, h.iterations, len(h.sum))
	return err == nil && subtle.ConstantTimeCompare(sum, h.sum) == 1
}

var bcryptPattern = regexp.MustCompile(`^\$2[aby]\$([0-9]{2})\$[./A-Za-z0-9]{53}$`)

func parseHash(text string) (passwordHash, error) {
	switch parts := strings.Split(text, "$"); {
	case strings.HasPrefix(text, "$2"):
		return parseBcrypt(text)
	case len(parts) == 5 && parts[0] == "" && parts[1] == hashScheme:
		return parsePBKDF2(text, parts)
	}
	return passwordHash{}, errors.New("expected a hash, $2y$... (htpasswd -B) or $pbkdf2-sha256$...; plain-text passwords and other hashes are not accepted")
}

func parseBcrypt(text string) (passwordHash, error) {
	form := bcryptPattern.FindStringSubmatch(text)
	if form == nil {
		return passwordHash{}, errors.New("the bcrypt hash is damaged: expected $2y$, a cost of two digits, $ and 53 characters; create it again")
	}
	cost, err := strconv.Atoi(form[1])
	if err != nil || cost < minBcryptCost || cost > maxBcryptCost {
		return passwordHash{}, fmt.Errorf("the bcrypt cost must be %d to %d; create the hash again with htpasswd -B -C 10", minBcryptCost, maxBcryptCost)
	}
	return passwordHash{text: text, work: bcryptWork << cost, bcrypt: true}, nil
}

func parsePBKDF2(text string, parts []string) (passwordHash, error) {
	iterations, err := strconv.Atoi(parts[2])
	if err != nil || iterations < minIterations || iterations > maxIterations {
		return passwordHash{}, fmt.Errorf("the password hash must have %d to %d iterations; create it again with orthanc-oauth hash-password NAME", minIterations, maxIterations)
	}
	salt, err := decodePasslibBase64(parts[3])
	if err != nil || len(salt) < 8 {
		return passwordHash{}, errors.New("the salt of the password hash must be at least 8 bytes in base64; create the hash again with orthanc-oauth hash-password NAME")
	}
	sum, err := decodePasslibBase64(parts[4])
	if err != nil || len(sum) != sha256.Size {
		return passwordHash{}, errors.New("the password hash must end with 32 bytes in base64; create it again with orthanc-oauth hash-password NAME")
	}
	return passwordHash{text: text, work: iterations, iterations: iterations, salt: salt, sum: sum}, nil
}

func encodePasslibBase64(b []byte) string {
	return strings.ReplaceAll(base64.RawStdEncoding.EncodeToString(b), "+", ".")
}

func decodePasslibBase64(s string) ([]byte, error) {
	return base64.RawStdEncoding.DecodeString(strings.ReplaceAll(s, ".", "+"))
}
