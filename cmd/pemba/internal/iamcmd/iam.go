package iamcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/internal/system"
)

// NewIAMCommand returns the command "pemba iam" with all its subcommands.
func NewIAMCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("iam", "Manage the built-in IAM: resources, service accounts, roles, access bindings")
	cmd.Long = `Manage the built-in IAM: organizations, clouds, folders and their resources, service
accounts, keys, groups, users, roles and access bindings. A server has the IAM if it
is started with a master key:

  pemba iam master-key > master.key
  pemba serve --iam-master-key-file master.key
  pemba iam init --key-file owner.json

After that, commands authenticate with the key file of a service account
(--iam-key-file or $PEMBA_IAM_KEY_FILE), with an IAM token (--iam-token or
$PEMBA_IAM_TOKEN), or as the person who has signed in with "pemba iam login".

A resource is written KIND/ID, for example compute.instance/web-1. "pemba iam kinds"
lists the kinds. You can use organization, cloud, folder, account and group as short
names of their kinds. A subject is written TYPE:ID: userAccount:ID, serviceAccount:ID,
federatedUser:ID, group:ID, system:allUsers.`
	cmd.AddCommand(
		newMasterKeyCommand(env.IO), newInitCommand(env), newTokenCommand(env), newLoginCommand(env), newLogoutCommand(env),
		newOrganizationCommand(env), newCloudCommand(env), newFolderCommand(env),
		newAccountCommand(env), newKeyCommand(env), newAPIKeyCommand(env), newGroupCommand(env), newUserCommand(env),
		newAccessKeyCommand(env),
		newFederationCommand(env), newProviderCommand(env), newGroupMappingCommand(env),
		newRoleCommand(env), newBindingCommand(env),
		newWorkloadFederationCommand(env), newFederatedCredentialCommand(env),
		newResourceCommand(env), newRegistrarCommand(env), newKindsCommand(env), newCatalogueCommand(env),
		newQuotaCommand(env),
		newWhyCommand(env), newWhoCommand(env), newWhatCommand(env),
		newWhoamiCommand(env), newGrantsCommand(env), newPermissionsCommand(env), newSearchCommand(env),
		newAuthorizeCommand(env), newAuthenticateCommand(env),
		newOperationCommand(env), newRotateCommand(env),
		newApplyCommand(env), newExportCommand(env),
		newAuditCommand(env),
	)
	return cmd
}

// resourceGroup returns a group of commands. Its name can also be written in the plural.
func resourceGroup(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := cli.Group(use, short)
	cmd.Aliases = []string{use + "s"}
	cmd.AddCommand(commands...)
	return cmd
}

// authenticatedCommand makes cmd a command that acts as a user or a service account, and returns cmd.
// The command first gets an IAM token. It then calls run with a context that sends this token.
func authenticatedCommand(env *cli.Env, cmd *cobra.Command, run cli.RunFunc) *cobra.Command {
	id := addIdentityFlags(env, cmd)
	cmd.RunE = env.WithServers(func(ctx context.Context, s *cli.Servers, args []string) error {
		created, err := authenticate(ctx, env, s, id)
		if err != nil {
			return explainMissingIAM(err)
		}
		return explainMissingIAM(run(withIAMToken(ctx, created.GetIamToken()), s, args))
	})
	return cmd
}

// addIdentityFlags adds the flags for the connection, for TLS, and for the caller's identity in the IAM.
func addIdentityFlags(env *cli.Env, cmd *cobra.Command) *identityOptions {
	env.AddConnectionFlags(cmd)
	env.CredentialFlags.AddTLSFlags(cmd)
	id := &identityOptions{}
	id.add(cmd)
	return id
}

// serverKeyCommand makes cmd a command that authenticates with a key of the server (--key) instead of
// an IAM token, and returns cmd.
func serverKeyCommand(env *cli.Env, cmd *cobra.Command, run cli.RunFunc) *cobra.Command {
	env.ClusterCommand(cmd, func(ctx context.Context, s *cli.Servers, args []string) error {
		return explainMissingIAM(run(ctx, s, args))
	})
	previousPreRun := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := previousPreRun(cmd, args); err != nil {
			return err
		}
		return refuseAccountKey(env.KeyFile)
	}
	return cmd
}

// refuseAccountKey returns an error if the file, which should contain a key of the server, is the key
// file of a service account. It ignores errors from reading, because they are reported when the key is
// used.
func refuseAccountKey(file string) error {
	// Do not read a pipe here, because it can be read only once.
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	data, err := system.ReadFile(file)
	if err != nil {
		return nil
	}
	if _, err := credential.ParseKeyFile(data); err != nil {
		return nil
	}
	return fmt.Errorf("%s is the key file of a service account, but --key-file expects a server key; \"pemba iam token\" creates a token for --iam-token", file)
}

func withIAMToken(ctx context.Context, token string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// explainMissingIAM replaces the error of a server that does not serve the IAM with one that says how
// to enable the IAM. It returns other errors unchanged.
func explainMissingIAM(err error) error {
	var remote *cli.RemoteError
	if !errors.As(err, &remote) || remote.Status.Code() != codes.Unimplemented || !strings.Contains(remote.Status.Message(), "unknown service") {
		return err
	}
	return fmt.Errorf("%s does not serve the IAM; start every node with --iam-master-key-file (\"pemba iam master-key\" creates the key)", remote.Addr)
}
