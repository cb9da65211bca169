package credential

import (
	"errors"
	"log/slog"
)

// ErrDataKey says that bytes are not a data key.
var ErrDataKey = errors.New("a data key must have 32 bytes")

// A DataKey seals secrets that nodes must read again, and makes session tokens. The nodes
// replicate it, sealed by the master key, so replacing the master key changes nothing that
// the data key has sealed. Safe for concurrent use.
type DataKey struct {
	key     *MasterKey // seals in the same way
	tokens  hidden[[]byte]
	secrets hidden[[]byte]
}

// NewDataKey returns a random key.
func NewDataKey() *DataKey { return dataKey(NewMasterKey()) }

// ParseDataKey is the inverse of Marshal. The error is ErrDataKey.
func ParseDataKey(raw []byte) (*DataKey, error) {
	if len(raw) != masterKeyLen {
		return nil, ErrDataKey
	}
	return dataKey(masterKey([masterKeyLen]byte(raw))), nil
}

func dataKey(k *MasterKey) *DataKey {
	return &DataKey{k, hide(derive(k.secret(), "pemba: session tokens")), hide(derive(k.secret(), "pemba: session secrets"))}
}

// ForCluster returns the key for the session tokens of a cluster that was restored from the
// backup of another one. Both have the same data key, but must not accept each other's tokens.
// "" = the cluster was not restored.
func (k *DataKey) ForCluster(id string) *DataKey {
	if id == "" {
		return k
	}
	return dataKey(masterKey([masterKeyLen]byte(derive(k.key.secret(), "pemba: cluster "+id))))
}

// Marshal returns the key itself, for MasterKey.Seal.
func (k *DataKey) Marshal() []byte {
	secret := k.key.secret()
	return secret[:]
}

// ID identifies the key without revealing anything about it. SealedUnder returns it for what
// the key has sealed.
func (k *DataKey) ID() string { return k.key.Fingerprint() }

// Seal is like MasterKey.Seal.
func (k *DataKey) Seal(plaintext []byte, context string) []byte {
	return k.key.Seal(plaintext, context)
}

// Open is like MasterKey.Open.
func (k *DataKey) Open(sealed []byte, context string) ([]byte, error) {
	return k.key.Open(sealed, context)
}

// String names the key without revealing it.
func (k *DataKey) String() string { return "data key " + k.ID() }

func (k *DataKey) LogValue() slog.Value { return slog.StringValue(k.String()) }
