package credential

import (
	"errors"
	"log/slog"
)

// ErrDataKey says that bytes are not a data key.
var ErrDataKey = errors.New("a data key must have 32 bytes")

// A DataKey seals secrets that nodes must be able to read again, and signs session tokens. The data
// key is itself sealed with the master key and replicated. Replacing the master key therefore leaves
// everything that the data key has sealed untouched. A DataKey is safe for concurrent use.
type DataKey struct {
	// key holds the key material. It has this type because both kinds of key seal in the same way.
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

// ForCluster derives the key that signs the session tokens of a cluster that was restored from
// another cluster's backup. The two clusters share a data key, but must not accept each other's
// tokens. If id is empty, the cluster was not restored and ForCluster returns k.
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

// Seal encrypts and authenticates plaintext. The context says what the secret belongs to, and must
// be passed to Open again. The format is that of MasterKey.Seal.
func (k *DataKey) Seal(plaintext []byte, context string) []byte {
	return k.key.Seal(plaintext, context)
}

// Open decrypts the result of Seal. Its error wraps ErrOtherMasterKey if another key sealed the
// data, and is ErrSealed if the data is damaged or the context differs.
func (k *DataKey) Open(sealed []byte, context string) ([]byte, error) {
	return k.key.Open(sealed, context)
}

// String names the key without revealing it.
func (k *DataKey) String() string { return "data key " + k.ID() }

// LogValue keeps the key out of logs. It implements slog.LogValuer.
func (k *DataKey) LogValue() slog.Value { return slog.StringValue(k.String()) }
