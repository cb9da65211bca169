package iamcmd

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/internal/system"
)

// A keyFile is a service account key file that is being created. The private key is saved before the public
// key is sent to the server, so that a registered key cannot be lost. The server-assigned IDs are added
// afterward.
type keyFile struct {
	name string
	key  *credential.KeyFile
	// existed is set if the file was left by an earlier attempt.
	existed bool
}

// An incompleteKeyFile is the content of a key file before the server has assigned the IDs.
type incompleteKeyFile struct {
	Incomplete bool   `json:"incomplete"`
	Algorithm  string `json:"key_algorithm"`
	PublicKey  string `json:"public_key"`
	PrivateKey string `json:"private_key"`
}

// newKeyFile generates a key and writes it to an incomplete key file that only its owner may read. It
// fails if the file exists.
func newKeyFile(name string, bits int) (*keyFile, error) {
	out, err := cli.CreateSecret(name)
	if err != nil {
		return nil, err
	}

	private, public, err := credential.GenerateKey(bits)
	f := &keyFile{name: name, key: &credential.KeyFile{KeyAlgorithm: fmt.Sprint("RSA_", bits), PublicKey: public, PrivateKey: private}}
	if err == nil {
		err = json.NewEncoder(out).Encode(incompleteKeyFile{Incomplete: true, Algorithm: f.key.KeyAlgorithm, PublicKey: public, PrivateKey: private})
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

// readIncompleteKeyFile reads a key file that an earlier, unfinished attempt left behind. It returns nil if
// the file is missing or is not an incomplete key file.
func readIncompleteKeyFile(name string) *keyFile {
	data, err := os.ReadFile(name)
	var content incompleteKeyFile
	if err != nil || json.Unmarshal(data, &content) != nil || !content.Incomplete {
		return nil
	}
	key := &credential.KeyFile{KeyAlgorithm: content.Algorithm, PublicKey: content.PublicKey, PrivateKey: content.PrivateKey}
	return &keyFile{name: name, existed: true, key: key}
}

// complete replaces the incomplete file with the final one, which has the IDs.
func (f *keyFile) complete() error {
	return cli.ReplaceFile(f.name, string(f.key.Marshal()))
}

// discard removes the file.
func (f *keyFile) discard() { _ = os.Remove(f.name) }
