package main

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"orthanc-oauth/cmd/orthanc-oauth/internal/wizard"
	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/testkit/testenv"
)

// shippedGenerators keeps initGenerators from before TestMain replaces it with quickGenerators.
var shippedGenerators = initGenerators

// quickGenerators makes the smallest key and the cheapest hash that the product accepts.
var quickGenerators = wizard.Generators{
	NewKey: func() (secret.Text, error) {
		key, err := rsa.GenerateKey(rand.Reader, 2048)
		if err != nil {
			return secret.Text{}, err
		}
		der, err := x509.MarshalPKCS8PrivateKey(key)
		return secret.New(string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))), err
	},
	HashPassword: func(password string) (string, error) {
		hash, err := bcrypt.GenerateFromPassword([]byte(password), 5)
		return string(hash), err
	},
}

func TestInit_ShipsWithStrongKeysAndHashes(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	hash, err := shippedGenerators.HashPassword(password)
	if err != nil || !strings.HasPrefix(hash, "$2y$12$") {
		t.Errorf("got the hash %q (%v), want bcrypt with cost 12", hash, err)
	}
	text, err := shippedGenerators.NewKey()
	must(t, err)
	block, _ := pem.Decode([]byte(text.Reveal()))
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	must(t, err)
	if bits := key.(*rsa.PrivateKey).N.BitLen(); bits != 3072 {
		t.Errorf("the key has %d bits, want 3072", bits)
	}
}
