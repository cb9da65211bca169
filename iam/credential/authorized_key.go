package credential

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

var (
	// ErrKeyBits is returned if a requested key size is not supported.
	ErrKeyBits = errors.New("an authorized key must have 2048 or 4096 bits")
	// ErrPublicKey is returned for input that is not an acceptable public key.
	ErrPublicKey = errors.New("expected a public RSA key of 2048 to 4096 bits in PEM format (PUBLIC KEY)")
	// ErrPrivateKey is returned for input that is not an acceptable private key. It gives no details, because
	// the input is secret.
	ErrPrivateKey = errors.New("expected a private RSA key of 2048 to 4096 bits in PEM format (PRIVATE KEY, without a password)")
)

const (
	minKeyBits = 2048
	maxKeyBits = 4096
	// minKeyExp is the smallest accepted public exponent.
	minKeyExp = 65_537
	maxPEMLen = 16 << 10 // bytes

	publicPEMType  = "PUBLIC KEY"  // PKIX
	privatePEMType = "PRIVATE KEY" // PKCS #8

	keyLabel = "PLEASE DO NOT REMOVE THIS LINE! Yandex.Cloud SA Key ID <%s>\n"
)

// GenerateKey generates an RSA key pair for a service account and returns both keys in PEM format. bits must
// be 2048 or 4096; otherwise it returns ErrKeyBits. It takes between 0.1 and several seconds of CPU time.
// Callers should store only the public key.
func GenerateKey(bits int) (privatePEM, publicPEM string, err error) {
	if bits != minKeyBits && bits != maxKeyBits {
		return "", "", ErrKeyBits
	}
	key, err := rsa.GenerateKey(rand.Reader, bits)
	if err != nil {
		return "", "", fmt.Errorf("generate key: %w", err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return "", "", fmt.Errorf("encode private key: %w", err)
	}
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	if err != nil {
		return "", "", fmt.Errorf("encode public key: %w", err)
	}
	return pemText(privatePEMType, private), pemText(publicPEMType, public), nil
}

func pemText(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// LabelPrivateKey prepends a line with the key's ID to its PEM text. Yandex Cloud delivers private
// keys in this form, and its tools expect the line.
func LabelPrivateKey(keyID, privatePEM string) string {
	return fmt.Sprintf(keyLabel, keyID) + privatePEM
}

// ParsePublicKey parses a service account's RSA public key in PEM format. It returns ErrPublicKey if text is
// not an acceptable key.
func ParsePublicKey(text string) (*rsa.PublicKey, error) {
	der, ok := pemBytes(text, publicPEMType)
	if !ok {
		return nil, ErrPublicKey
	}
	parsed, err := x509.ParsePKIXPublicKey(der)
	key, isRSA := parsed.(*rsa.PublicKey)
	if err != nil || !isRSA || !isAcceptable(key) {
		return nil, ErrPublicKey
	}
	return key, nil
}

// parsePrivateKey parses a private key, with or without the line that LabelPrivateKey adds. It
// returns ErrPrivateKey if the text is not an acceptable key.
func parsePrivateKey(text string) (*rsa.PrivateKey, error) {
	der, ok := pemBytes(text, privatePEMType)
	if !ok {
		return nil, ErrPrivateKey
	}
	parsed, err := x509.ParsePKCS8PrivateKey(der)
	key, isRSA := parsed.(*rsa.PrivateKey)
	if err != nil || !isRSA || !isAcceptable(&key.PublicKey) || key.Validate() != nil {
		return nil, ErrPrivateKey
	}
	return key, nil
}

// pemBytes decodes the single PEM block in text. Text before the block is ignored (RFC 7468 section 2); text
// after it is an error.
func pemBytes(text, kind string) (der []byte, ok bool) {
	if len(text) > maxPEMLen {
		return nil, false
	}
	block, rest := pem.Decode([]byte(text))
	if block == nil || block.Type != kind || len(block.Headers) > 0 || strings.TrimSpace(string(rest)) != "" {
		return nil, false
	}
	return block.Bytes, true
}

// isAcceptable reports whether a key is neither weak nor too expensive to use. The exponent matters
// too: with an exponent of 1, anybody could forge a signature.
func isAcceptable(key *rsa.PublicKey) bool {
	bits := key.N.BitLen()
	sizeOK := bits >= minKeyBits && bits <= maxKeyBits
	oddModulus := key.N.Bit(0) == 1
	exponentOK := key.E >= minKeyExp && key.E%2 == 1
	return sizeOK && oddModulus && exponentOK
}
