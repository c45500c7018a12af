package keypair

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/des" //nolint:gosec // "openssl req" encrypts keys with 3DES.
	"crypto/pbkdf2"
	"crypto/sha1" //nolint:gosec // SHA-1 is the default PRF of PBES2 (RFC 8018, A.2).
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"hash"
)

// These are the PBES2 (RFC 8018) algorithms that openssl uses.
var (
	oidPBES2  = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 13}
	oidPBKDF2 = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 12}
	oidSHA256 = asn1.ObjectIdentifier{1, 2, 840, 113549, 2, 9}
	oidSHA1   = asn1.ObjectIdentifier{1, 2, 840, 113549, 2, 7}

	ciphers = map[string]blockCipher{ // all in CBC mode
		"2.16.840.1.101.3.4.1.2":  {16, aes.NewCipher},
		"2.16.840.1.101.3.4.1.22": {24, aes.NewCipher},
		"2.16.840.1.101.3.4.1.42": {32, aes.NewCipher},
		"1.2.840.113549.3.7":      {24, des.NewTripleDESCipher}, // still used by "openssl req"
	}
)

type blockCipher struct {
	keySize  int
	newBlock func(key []byte) (cipher.Block, error)
}

type encryptedKey struct {
	Scheme pkix.AlgorithmIdentifier
	Data   []byte
}

type pbes2Params struct{ KDF, Cipher pkix.AlgorithmIdentifier }

type pbkdf2Params struct {
	Salt       []byte
	Iterations int
	Size       int                      `asn1:"optional"`
	PRF        pkix.AlgorithmIdentifier `asn1:"optional"`
}

// maxKeyIterations bounds the work that a key file can demand. openssl uses 2,048 iterations by
// default, and cautious users choose a million.
const maxKeyIterations = 10_000_000

// decryptPKCS8 decrypts a key as "openssl genpkey -aes256" and "openssl req" write it, and returns
// it as PEM.
func decryptPKCS8(der []byte, password string) ([]byte, error) {
	var (
		file   encryptedKey
		params pbes2Params
		kdf    pbkdf2Params
		iv     []byte
	)
	if _, err := asn1.Unmarshal(der, &file); err != nil || !file.Scheme.Algorithm.Equal(oidPBES2) {
		return nil, errUnsupportedEncryption
	}
	if _, err := asn1.Unmarshal(file.Scheme.Parameters.FullBytes, &params); err != nil || !params.KDF.Algorithm.Equal(oidPBKDF2) {
		return nil, errUnsupportedEncryption
	}
	if _, err := asn1.Unmarshal(params.KDF.Parameters.FullBytes, &kdf); err != nil || kdf.Iterations < 1 || kdf.Iterations > maxKeyIterations {
		return nil, errUnsupportedEncryption
	}
	if _, err := asn1.Unmarshal(params.Cipher.Parameters.FullBytes, &iv); err != nil {
		return nil, errUnsupportedEncryption
	}
	algorithm, known := ciphers[params.Cipher.Algorithm.String()]
	prf := hashForPRF(kdf.PRF.Algorithm)
	if !known || prf == nil {
		return nil, errUnsupportedEncryption
	}
	key, err := pbkdf2.Key(prf, password, kdf.Salt, kdf.Iterations, algorithm.keySize)
	if err != nil {
		return nil, errUnsupportedEncryption
	}
	block, err := algorithm.newBlock(key)
	if err != nil || len(iv) != block.BlockSize() || len(file.Data) == 0 || len(file.Data)%block.BlockSize() != 0 {
		return nil, errUnsupportedEncryption
	}
	return decryptCBCKeyToPEM(file.Data, block, iv)
}

func hashForPRF(oid asn1.ObjectIdentifier) func() hash.Hash {
	switch {
	case oid.Equal(oidSHA256):
		return sha256.New
	case oid == nil, oid.Equal(oidSHA1):
		return sha1.New
	}
	return nil
}

// decryptCBCKeyToPEM decrypts a key, removes its padding and returns it as PEM. CBC has no integrity check,
// so a wrong password is detected by the result not being a valid key.
func decryptCBCKeyToPEM(data []byte, block cipher.Block, iv []byte) ([]byte, error) {
	plain := make([]byte, len(data))
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(plain, data)
	pad := int(plain[len(plain)-1])
	if pad < 1 || pad > block.BlockSize() {
		return nil, ErrWrongPassword
	}
	plain = plain[:len(plain)-pad]
	if _, err := x509.ParsePKCS8PrivateKey(plain); err != nil {
		return nil, ErrWrongPassword
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: plain}), nil
}
