package iamcmd

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/internal/system"
)

// KeyFile is a key file that is being created. The key is written before the server gets its public half,
// so that it cannot be lost. The IDs, which the server assigns, are added afterwards.
type keyFile struct {
	name    string
	key     *credential.KeyFile
	existed bool // from an earlier attempt
}

// incompleteKeyFile is the content of the file until it is complete.
type incompleteKeyFile struct {
	Incomplete bool   `json:"incomplete"`
	Algorithm  string `json:"key_algorithm"`
	PublicKey  string `json:"public_key"`
	PrivateKey string `json:"private_key"`
}

// newKeyFile creates a key and a file for it, which must not exist yet. Only its owner may read it.
func newKeyFile(name string, bits int) (*keyFile, error) {
	out, err := cli.CreateSecret(name)
	if err != nil {
		return nil, err
	}
	private, public, err := credential.GenerateKey(bits)
	f := &keyFile{name: name, key: &credential.KeyFile{KeyAlgorithm: fmt.Sprint("RSA_", bits), PublicKey: public, PrivateKey: private}}
	if err == nil {
		err = json.NewEncoder(out).Encode(incompleteKeyFile{true, f.key.KeyAlgorithm, public, private})
	}
	if err == nil {
		err = out.Sync()
	}
	if closeErr := out.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		f.discard()
		return nil, fmt.Errorf("write %s: %w", name, system.RootCause(err))
	}
	return f, nil
}

// incompleteError returns the key file of an attempt with an unknown outcome; nil = there is none.
func incompleteError(name string) *keyFile {
	data, err := os.ReadFile(name)
	var half incompleteKeyFile
	if err != nil || json.Unmarshal(data, &half) != nil || !half.Incomplete {
		return nil
	}
	return &keyFile{name: name, existed: true, key: &credential.KeyFile{KeyAlgorithm: half.Algorithm, PublicKey: half.PublicKey, PrivateKey: half.PrivateKey}}
}

// complete writes the file with the key's ids.
func (f *keyFile) complete() error {
	return cli.ReplaceFile(f.name, string(f.key.Marshal()))
}

// discard removes the file of a key that no server knows.
func (f *keyFile) discard() { os.Remove(f.name) }
