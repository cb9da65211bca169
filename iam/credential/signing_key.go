package credential

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
)

// ErrSigningKey is returned by ParseSigningKey if the seed has the wrong length.
var ErrSigningKey = errors.New("not the bytes of a signing key")

// A SigningKey is an Ed25519 key that signs IAM tokens. It is safe for concurrent use.
type SigningKey struct {
	// ID is derived from Public, so no two keys have the same ID.
	ID string
	// Public is the public key, which Tokens.Verify needs.
	Public ed25519.PublicKey

	private hidden[ed25519.PrivateKey]
}

// NewSigningKey returns a random key.
func NewSigningKey() *SigningKey {
	seed := make([]byte, ed25519.SeedSize)
	rand.Read(seed)
	return signingKey(seed)
}

// ParseSigningKey restores a key from the result of MarshalPrivate. It returns ErrSigningKey if seed
// has the wrong length.
func ParseSigningKey(seed []byte) (*SigningKey, error) {
	if len(seed) != ed25519.SeedSize {
		return nil, ErrSigningKey
	}
	return signingKey(seed), nil
}

func signingKey(seed []byte) *SigningKey {
	private := ed25519.NewKeyFromSeed(seed)
	public := private.Public().(ed25519.PublicKey)
	return &SigningKey{ID: SigningKeyID(public), Public: public, private: hide(private)}
}

// SigningKeyID derives a signing key's ID from its public key. The ID has 16 characters from [A-Za-z0-9_-].
func SigningKeyID(public ed25519.PublicKey) string {
	sum := sha256.Sum256(public)
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}

// MarshalPrivate returns the seed of the private key. Seal it before storing it.
func (k *SigningKey) MarshalPrivate() []byte { return k.private().Seed() }

// String identifies the key without revealing the private key.
func (k *SigningKey) String() string { return "signing key " + k.ID }

// Format prints the result of String for every verb, so that no verb reveals the private key.
func (k *SigningKey) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, k.String()) }

// LogValue keeps the private key out of logs. It implements slog.LogValuer.
func (k *SigningKey) LogValue() slog.Value { return slog.StringValue(k.String()) }
