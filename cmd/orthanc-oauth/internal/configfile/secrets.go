package configfile

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"strings"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/util/textfile"
)

// ReadOneLineSecret returns the password or token in a file.
func ReadOneLineSecret(name string) (string, error) {
	content, err := ReadSecretFile(name)
	if err != nil {
		return "", err
	}
	secret := strings.TrimRight(string(content), "\r\n")
	if strings.ContainsAny(secret, "\r\n") {
		return "", fmt.Errorf("%s must contain only one line, with the password or token", name)
	}
	return secret, nil
}

// ReadSecretFile returns the text of a file that holds a secret. If name may be the secret itself,
// pasted by mistake, the error does not include it.
func ReadSecretFile(name string) ([]byte, error) {
	if err := setup.RejectPastedSecret(name); err != nil {
		return nil, err
	}
	content, err := os.ReadFile(name)
	if content = textfile.Decode(content); bytes.IndexByte(content, 0) >= 0 {
		return nil, fmt.Errorf("%s contains a zero byte; create the file again as UTF-8", name)
	}
	return content, err
}

// ReadCredentials loads the users file and the admin token of a sidecar.
func ReadCredentials(conf config.Sidecar) (users *httpauth.Users, operators *admin.Authenticator, err error) {
	err = LoadSecretInto(conf.Users, func(file []byte) (err error) {
		users, err = httpauth.NewUsers(file)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	err = LoadSecretInto(conf.AdminToken, func(file []byte) (err error) {
		operators, err = admin.NewAuthenticator(file)
		return err
	})
	return users, operators, err
}

// LoadSecretInto reads a secret file and passes its content to apply.
func LoadSecretInto(ref config.SecretRef, apply func(file []byte) error) error {
	file, err := ref.Load()
	if err != nil {
		return err
	}
	return apply([]byte(file.Reveal()))
}

// keyBytes is the length of a SecretKey or EncryptionKey, which is that of an AES-256 key.
const keyBytes = 32

// NewKey returns a random key in base64.
func NewKey() string {
	key := make([]byte, keyBytes)
	rand.Read(key)
	return base64.StdEncoding.EncodeToString(key)
}
