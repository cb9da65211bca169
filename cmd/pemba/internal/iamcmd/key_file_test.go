package iamcmd

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newKeyFileForTest(t *testing.T) *keyFile {
	t.Helper()
	f, err := newKeyFile(filepath.Join(t.TempDir(), "key.json"), 2048)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// The server may have accepted the public key. If the private key were deleted, nobody could use the
// new organization.
func TestKeyFile_StaysWhenTheOutcomeIsUnknown(t *testing.T) {
	f := newKeyFileForTest(t)
	lost := &cli.RemoteError{Addr: "here", Status: status.New(codes.DeadlineExceeded, "no answer"), MayHaveApplied: true}
	err := f.handleFailure(lost)
	var hint *cli.HintError
	if !errors.As(err, &hint) || !hint.OnSignal {
		t.Errorf("%v", err)
	}
	left := readIncompleteKeyFile(f.name)
	if left == nil || left.key.PrivateKey != f.key.PrivateKey || left.key.PublicKey != f.key.PublicKey || left.key.KeyAlgorithm != "RSA_2048" {
		t.Error("the key is lost")
	}
}

// An earlier attempt may have succeeded, although this one failed.
func TestKeyFile_StaysWhenALaterAttemptIsRejected(t *testing.T) {
	f := readIncompleteKeyFile(newKeyFileForTest(t).name)
	rejection := &cli.RemoteError{Addr: "here", Status: status.New(codes.Unauthenticated, "this server requires a key")}
	if err := f.handleFailure(rejection); !errors.Is(err, rejection) || readIncompleteKeyFile(f.name) == nil {
		t.Error(err)
	}
}

func TestKeyFile_IsDeletedWhenTheServerRejects(t *testing.T) {
	f := newKeyFileForTest(t)
	rejection := &cli.RemoteError{Addr: "here", Status: status.New(codes.FailedPrecondition, "the IAM is already initialized")}
	if err := f.handleFailure(rejection); !errors.Is(err, rejection) {
		t.Error(err)
	}
	if _, err := os.Stat(f.name); !errors.Is(err, os.ErrNotExist) {
		t.Error(err)
	}
}

func TestKeyFile_IsForItsOwnerOnly(t *testing.T) {
	f := newKeyFileForTest(t)
	f.key.ID, f.key.ServiceAccountID = "ajkkey", "ajeaccount"
	if err := f.complete(); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(f.name)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Error(info.Mode(), err)
	}
	if readIncompleteKeyFile(f.name) != nil {
		t.Error("a complete file counts as incomplete")
	}
	if _, err := newKeyFile(f.name, 2048); err == nil {
		t.Error("overwritten")
	}
}
