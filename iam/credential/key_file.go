package credential

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// ErrKeyFile indicates that the input is not a valid key file. The error that wraps it names the invalid
// field.
var ErrKeyFile = errors.New("not the key file of a service account")

const maxKeyFileLen = 64 << 10

// A KeyFile holds a service account's RSA key pair, in the format that Yandex Cloud's tools use. Printing or
// logging a KeyFile omits the private key.
type KeyFile struct {
	ID               string
	ServiceAccountID string
	CreatedAt        time.Time
	KeyAlgorithm     string // RSA_2048 or RSA_4096
	PublicKey        string // PEM
	PrivateKey       string // PEM, with or without the line that names the key
}

// keyFileJSON is the file format.
type keyFileJSON struct {
	ID               string `json:"id"`
	ServiceAccountID string `json:"service_account_id"`
	CreatedAt        string `json:"created_at"`
	KeyAlgorithm     string `json:"key_algorithm"`
	PublicKey        string `json:"public_key"`
	PrivateKey       string `json:"private_key"`
}

// Marshal returns the file's content, which is indented JSON with a final newline. It labels the private key
// with LabelPrivateKey, unless the key already has a label.
func (f *KeyFile) Marshal() []byte {
	private := f.PrivateKey
	if strings.HasPrefix(private, "-----BEGIN") {
		private = LabelPrivateKey(f.ID, private)
	}
	var text bytes.Buffer
	out := json.NewEncoder(&text)
	// Do not escape "<" and ">". They occur in the key's label, which scanners for leaked keys search for.
	out.SetEscapeHTML(false)
	out.SetIndent("", "  ")
	err := out.Encode(keyFileJSON{
		ID:               f.ID,
		ServiceAccountID: f.ServiceAccountID,
		CreatedAt:        f.CreatedAt.UTC().Format(time.RFC3339Nano),
		KeyAlgorithm:     f.KeyAlgorithm,
		PublicKey:        f.PublicKey,
		PrivateKey:       private,
	})
	if err != nil {
		panic(err) // strings can always be encoded
	}
	return text.Bytes()
}

// ParseKeyFile parses a key file written by Yandex Cloud or by pemba. It ignores unknown
// fields. The IDs and the private key are required; if there is a public key, it
// must match. The error wraps ErrKeyFile.
func ParseKeyFile(text []byte) (*KeyFile, error) {
	if len(text) > maxKeyFileLen {
		return nil, keyFileError("longer than %d bytes", maxKeyFileLen)
	}
	var raw keyFileJSON
	// Drop the decoder's error, because it may quote the private key.
	if json.Unmarshal(text, &raw) != nil {
		return nil, keyFileError("invalid JSON")
	}

	f := &KeyFile{
		ID:               raw.ID,
		ServiceAccountID: raw.ServiceAccountID,
		KeyAlgorithm:     raw.KeyAlgorithm,
		PublicKey:        raw.PublicKey,
		PrivateKey:       raw.PrivateKey,
	}
	if f.ID == "" || f.ServiceAccountID == "" {
		return nil, keyFileError("'id' and 'service_account_id' are needed")
	}
	if raw.CreatedAt != "" {
		at, err := time.Parse(time.RFC3339, raw.CreatedAt)
		if err != nil {
			return nil, keyFileError("'created_at' is not an RFC 3339 time")
		}
		f.CreatedAt = at
	}

	private, err := parsePrivateKey(f.PrivateKey)
	if err != nil {
		return nil, keyFileError("'private_key': %v", err)
	}

	if f.PublicKey == "" {
		return f, nil
	}
	public, err := ParsePublicKey(f.PublicKey)
	if err != nil {
		return nil, keyFileError("'public_key': %v", err)
	}
	if !private.PublicKey.Equal(public) {
		return nil, keyFileError("'public_key' does not match 'private_key'")
	}
	return f, nil
}

func keyFileError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrKeyFile, fmt.Sprintf(format, args...))
}

// Assertion signs a JWT that is valid for an hour from now and can be exchanged for an IAM token at
// audience. It returns ErrPrivateKey if f does not hold an acceptable private key.
func (f *KeyFile) Assertion(now time.Time, audience string) (string, error) {
	private, err := parsePrivateKey(f.PrivateKey)
	if err != nil {
		return "", err
	}
	token := jwt.NewWithClaims(jwt.SigningMethodPS256, jwt.RegisteredClaims{
		Issuer:    f.ServiceAccountID,
		Audience:  jwt.ClaimStrings{audience},
		IssuedAt:  jwt.NewNumericDate(now),
		ExpiresAt: jwt.NewNumericDate(now.Add(MaxAssertionLife)),
	})
	token.Header["kid"] = f.ID
	text, err := token.SignedString(private)
	if err != nil {
		return "", fmt.Errorf("sign assertion: %w", err)
	}
	return text, nil
}

// String names the key without revealing it.
func (f KeyFile) String() string {
	return fmt.Sprintf("key file of key %s of service account %s", f.ID, f.ServiceAccountID)
}

// Format prints the result of String for every verb, so that no verb reveals the private key.
func (f KeyFile) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, f.String()) }

// LogValue keeps the private key out of logs. It implements slog.LogValuer.
func (f KeyFile) LogValue() slog.Value { return slog.StringValue(f.String()) }
