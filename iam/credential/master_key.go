package credential

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
)

var (
	// ErrMasterKeyText is returned by ParseMasterKey for input that is not a master key.
	ErrMasterKeyText = errors.New("a master key must be 32 bytes, as base64 or as 64 hexadecimal digits")
	// ErrOtherMasterKey indicates that a secret was sealed with a different master key. The error that wraps
	// it includes the fingerprints of both keys.
	ErrOtherMasterKey = errors.New("encrypted with another master key")
	// ErrSealed indicates that a sealed secret has been modified or was sealed for a different context.
	ErrSealed = errors.New("the encrypted data is corrupt or belongs to something else")
)

const (
	masterKeyLen   = 32
	fingerprintLen = 8
	sealVersion    = 1
	sealHeaderLen  = 1 + fingerprintLen
)

// A MasterKey seals (encrypts and authenticates) secrets before they are replicated and written to
// disk. Operators configure it on every node, and pemba never stores or prints it. A MasterKey is
// safe for concurrent use.
type MasterKey struct {
	secret hidden[[masterKeyLen]byte]
	aead   hidden[cipher.AEAD]
	// header is prepended to every ciphertext that the key produces. It holds the format version and the
	// key's fingerprint.
	header [sealHeaderLen]byte
}

// NewMasterKey returns a random key.
func NewMasterKey() *MasterKey {
	var secret [masterKeyLen]byte
	rand.Read(secret[:])
	return masterKey(secret)
}

// ParseMasterKey parses a key in base64 (either alphabet, with or without padding) or hexadecimal.
// It ignores surrounding white space. It returns ErrMasterKeyText for any other text.
func ParseMasterKey(text string) (*MasterKey, error) {
	text = strings.TrimSpace(text)
	var raw []byte
	var err error
	switch {
	case len(text) == hex.EncodedLen(masterKeyLen):
		raw, err = hex.DecodeString(text)
	case strings.ContainsAny(text, "\r\n"):
		// The base64 decoder would silently skip line breaks.
		return nil, ErrMasterKeyText
	default:
		text = strings.TrimSuffix(text, "=")
		text = strings.NewReplacer("-", "+", "_", "/").Replace(text)
		raw, err = base64.RawStdEncoding.Strict().DecodeString(text)
	}
	if err != nil || len(raw) != masterKeyLen {
		return nil, ErrMasterKeyText
	}
	return masterKey([masterKeyLen]byte(raw)), nil
}

func masterKey(secret [masterKeyLen]byte) *MasterKey {
	block, err := aes.NewCipher(derive(secret, "pemba: seal"))
	if err != nil {
		panic(err) // the key length is valid
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		panic(err)
	}
	k := &MasterKey{secret: hide(secret), aead: hide(aead)}
	k.header[0] = sealVersion
	copy(k.header[1:], derive(secret, "pemba: fingerprint"))
	return k
}

// derive derives a 32-byte subkey from secret for the given purpose. The subkey reveals nothing about secret
// or about the subkeys for other purposes.
func derive(secret [masterKeyLen]byte, purpose string) []byte {
	return macOf(secret[:], []byte(purpose))
}

// Text returns the secret key in a form that ParseMasterKey accepts. Use it only to save a new key to a file.
func (k *MasterKey) Text() string {
	secret := k.secret()
	return base64.StdEncoding.EncodeToString(secret[:])
}

// Fingerprint identifies the key in 16 hexadecimal digits without revealing anything
// about it.
func (k *MasterKey) Fingerprint() string { return hex.EncodeToString(k.header[1:]) }

// Seal encrypts and authenticates plaintext with AES-256-GCM. The result is 37 bytes longer than plaintext.
// The nonce is random, which is safe for 2^32 calls per key.
//
// The context string identifies what the secret belongs to, so that the ciphertext cannot be reused
// elsewhere. It is authenticated but not stored in the result. Open needs the same key and context.
func (k *MasterKey) Seal(plaintext []byte, context string) []byte {
	sealed := make([]byte, 0, sealHeaderLen+k.aead().Overhead()+len(plaintext))
	sealed = append(sealed, k.header[:]...)
	return k.aead().Seal(sealed, nil, plaintext, k.additionalData(context))
}

// Open decrypts the result of Seal. If another key sealed the data, the error wraps ErrOtherMasterKey. If the
// data is corrupt or the context differs, the error is ErrSealed.
func (k *MasterKey) Open(sealed []byte, context string) ([]byte, error) {
	fingerprint, ok := SealedUnder(sealed)
	switch {
	case !ok:
		return nil, ErrSealed
	case fingerprint != k.Fingerprint():
		return nil, fmt.Errorf("%w: needs %s, this is %s", ErrOtherMasterKey, fingerprint, k.Fingerprint())
	}
	plaintext, err := k.aead().Open(nil, nil, sealed[sealHeaderLen:], k.additionalData(context))
	if err != nil {
		return nil, ErrSealed
	}
	return plaintext, nil
}

// SealedUnder returns the fingerprint of the key that encrypted the data. It returns ok == false if the data
// does not begin with the header that Seal writes.
func SealedUnder(sealed []byte) (fingerprint string, ok bool) {
	if len(sealed) < sealHeaderLen || sealed[0] != sealVersion {
		return "", false
	}
	return hex.EncodeToString(sealed[1:sealHeaderLen]), true
}

// additionalData returns the bytes that AES-GCM authenticates but does not encrypt.
func (k *MasterKey) additionalData(context string) []byte {
	return bytes.Join([][]byte{k.header[:], []byte(context)}, nil)
}

// String names the key without revealing it.
func (k *MasterKey) String() string { return "master key " + k.Fingerprint() }

// Format prints the result of String for every verb, so that no verb reveals the key.
func (k *MasterKey) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, k.String()) }

// LogValue keeps the key out of logs. It implements slog.LogValuer.
func (k *MasterKey) LogValue() slog.Value { return slog.StringValue(k.String()) }
