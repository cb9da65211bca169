package iamcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newMasterKeyCommand(stdio *cli.IO) *cobra.Command {
	return &cobra.Command{
		Use:   "master-key",
		Short: "Create a master key",
		Long: `Create a master key and print it. It encrypts the secrets that the nodes replicate. Start
all nodes with the same key: "pemba serve --iam-master-key-file". Keep a copy separate
from your data backups, because the secrets cannot be read without it.`,
		Example: "  (umask 077; pemba iam master-key > master.key)",
		Args:    cli.ExactArgs(0),
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(stdio.Data(), credential.NewMasterKey().Text())
			return err
		},
	}
}

func newInitCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.InitializeRequest{}
	var file string
	bits := keyBits(2048)
	cmd := &cobra.Command{
		Use:   "init --out FILE",
		Short: "Create the first organization, cloud, folder and service account",
		Long: `Create the first organization, cloud and folder, and a service account that owns them.
The account's key is generated on this machine and written to a new file that only you
can read; the server gets the public key. Yandex Cloud's tools accept this key file. If
the server requires keys, the command needs one, like "pemba check".`,
		Example: "  pemba iam init --out owner.json --organization acme",
		Args:    cli.ExactArgs(0),
	}
	serverKeyCommand(env, cmd, func(ctx context.Context, s *cli.Servers, _ []string) error {
		return createOwner(env.IO, file, int(bits), func(publicKey string) (createdOwner, error) {
			r.PublicKey = publicKey
			return iamv1.NewSetupServiceClient(s.Retrying()).Initialize(ctx, r)
		})
	})
	cmd.Flags().StringVar(&file, "out", "", "new `FILE` for the service account key")
	cmd.Flags().StringVar(&r.OrganizationName, "organization", "", "name of the new `ORGANIZATION`")
	cmd.Flags().StringVar(&r.CloudName, "cloud", "", "name of the new `CLOUD`")
	cmd.Flags().StringVar(&r.FolderName, "folder", "", "name of the new `FOLDER`")
	cmd.Flags().StringVar(&r.ServiceAccountName, "service-account", "", "name of the new service `ACCOUNT`")
	cmd.Flags().BoolVar(&r.MinimalCatalog, "minimal", false, "leave out Yandex Cloud's other services, so that yours can have names such as billing")
	cmd.Flags().Var(&bits, "bits", "key size: 2048 or 4096")
	return requireFlags(cmd, "out")
}

// A createdOwner is the response from creating an organization together with its owner account.
type createdOwner interface {
	proto.Message
	GetOrganizationId() string
	GetCloudId() string
	GetFolderId() string
	GetServiceAccountId() string
	GetKeyId() string
}

// createOwner creates an organization and its owner account, and prints their IDs. It generates the owner's
// key in a new file and passes the public key to the callback, which sends the request.
//
// If an earlier run left an incomplete key file, that key is reused. The callback must therefore be safe to
// retry with the same key.
func createOwner(stdio *cli.IO, file string, bits int, create func(publicKey string) (createdOwner, error)) error {
	f := readIncompleteKeyFile(file)
	if f == nil {
		var err error
		f, err = newKeyFile(file, bits)
		if err != nil {
			return err
		}
	}
	reply, err := create(f.key.PublicKey)
	if err != nil {
		return f.handleFailure(err)
	}
	f.key.ID = reply.GetKeyId()
	f.key.ServiceAccountID = reply.GetServiceAccountId()
	f.key.CreatedAt = time.Now()
	if err := f.complete(); err != nil {
		return err
	}
	return printFields(stdio, reply, "organization_id", reply.GetOrganizationId(), "cloud_id", reply.GetCloudId(),
		"folder_id", reply.GetFolderId(), "service_account_id", reply.GetServiceAccountId())
}

// handleFailure cleans up after a failed request to register the key, and returns the error to report. It
// removes the key file, unless the server may have registered the key in this attempt or an earlier one.
func (f *keyFile) handleFailure(err error) error {
	remote, isRemote := errors.AsType[*cli.RemoteError](err)
	mayHaveSucceeded := f.existed || (isRemote && remote.MayHaveApplied) || errors.Is(err, context.Canceled)
	if mayHaveSucceeded && failover.Reason(err) != apierr.IAMAlreadyInitialized {
		return &cli.HintError{
			Err:      err,
			OnSignal: true,
			Hint:     fmt.Sprintf("the outcome is unknown; rerun the same command, which continues with the key in %s", f.name),
		}
	}
	f.discard()
	return err
}
