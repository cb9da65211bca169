package credential

import (
	"errors"
	"log/slog"
)

// ErrDataKey is returned by ParseDataKey if its input has the wrong length.
var ErrDataKey = errors.New("a data key must have 32 bytes")

// A DataKey seals (encrypts and authenticates) secrets that nodes must be able to read again. It also signs
// session tokens. It is safe for concurrent use.
//
// The data key is itself sealed with the master key and replicated, which is known as envelope encryption.
// The master key can therefore be replaced without re-encrypting the secrets.
type DataKey struct {
	// key holds the key material. It is a MasterKey because data keys and master keys use the same encryption
	// format.
	key *MasterKey
	// tokens is the HMAC key that signs session tokens.
	tokens hidden[[]byte]
	// secrets is the HMAC key that derives the secrets of ephemeral access keys.
	secrets hidden[[]byte]
}

// NewDataKey returns a random key.
func NewDataKey() *DataKey { return dataKey(NewMasterKey()) }

// ParseDataKey restores a key from the result of Marshal. It returns ErrDataKey if raw has the wrong
// length.
func ParseDataKey(raw []byte) (*DataKey, error) {
	if len(raw) != masterKeyLen {
		return nil, ErrDataKey
	}
	return dataKey(masterKey([masterKeyLen]byte(raw))), nil
}

// dataKey makes a data key from the key material in k, and derives its HMAC keys.
func dataKey(k *MasterKey) *DataKey {
	return &DataKey{
		key:     k,
		tokens:  hide(derive(k.secret(), "pemba: session tokens")),
		secrets: hide(derive(k.secret(), "pemba: session secrets")),
	}
}

// ForCluster returns the key that signs session tokens in the cluster with the given ID.
//
// A cluster restored from a backup has the same data key as the original, but the two clusters must not
// accept each other's tokens. A restored cluster therefore uses a key derived from its ID. For a cluster that
// was never restored, id is empty and ForCluster returns k.
func (k *DataKey) ForCluster(id string) *DataKey {
	if id == "" {
		return k
	}
	return dataKey(masterKey([masterKeyLen]byte(derive(k.key.secret(), "pemba: cluster "+id))))
}

// Marshal returns the raw key. Seal it with the master key before storing it.
func (k *DataKey) Marshal() []byte {
	secret := k.key.secret()
	return secret[:]
}

// ID identifies the key without revealing anything about it. SealedUnder returns this ID for data
// that the key has sealed.
func (k *DataKey) ID() string { return k.key.Fingerprint() }

// Seal encrypts and authenticates plaintext, in the same format as MasterKey.Seal. The context string
// identifies what the secret belongs to. The same string must be passed to Open.
func (k *DataKey) Seal(plaintext []byte, context string) []byte {
	return k.key.Seal(plaintext, context)
}

// Open decrypts the result of Seal. If another key sealed the data, the error wraps ErrOtherMasterKey. If the
// data is corrupt or the context differs, the error is ErrSealed.
func (k *DataKey) Open(sealed []byte, context string) ([]byte, error) {
	return k.key.Open(sealed, context)
}

// String names the key without revealing it.
func (k *DataKey) String() string { return "data key " + k.ID() }

// LogValue keeps the key out of logs. It implements slog.LogValuer.
func (k *DataKey) LogValue() slog.Value { return slog.StringValue(k.String()) }
