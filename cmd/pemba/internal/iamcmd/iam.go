package iamcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/internal/system"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// NewIAMCommand returns the command "pemba iam" with all its subcommands.
func NewIAMCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("iam", "Manage the built-in IAM: resources, service accounts, roles, access bindings")
	cmd.Long = `Manage the built-in IAM: organizations, clouds, folders and their resources, service
accounts, keys, groups, users, roles and access bindings. A server enables the IAM when
it is started with a master key:

  pemba iam master-key > master.key
  pemba serve --iam-master-key-file master.key
  pemba iam init --out owner.json

After that, commands authenticate with a service account key file (--iam-key-file or
$PEMBA_IAM_KEY_FILE), with an IAM token (--iam-token or $PEMBA_IAM_TOKEN), or as the
person who has signed in with "pemba iam login".

A resource is written KIND/ID, for example compute.instance/web-1. "pemba iam catalog
kinds" lists the kinds. A subject is written TYPE:ID. The IAM's own resources, subjects
and custom roles also have names, which you can use instead of their IDs:

  organization/acme                 userAccount:ann@example.com
  cloud/acme/shop                   federatedUser:acme/staff/ann
  folder/acme/shop/production       serviceAccount:acme/shop/production/ci
  account/acme/shop/production/ci   group:acme/developers
  role/acme/deployer                system:group:organization:acme:users

If you have roles in only one organization, you can leave out the first parts of a path,
as in folder/production. Where a command expects one kind, you can leave out the kind.`

	cli.AddGroup(cmd, "Set up and sign in:",
		newMasterKeyCommand(env.IO), newInitCommand(env), newLoginCommand(env), newLogoutCommand(env), newWhoamiCommand(env), newTokenCommand(env))
	cli.AddGroup(cmd, "Grant access:",
		newBindingCommand(env), newRoleCommand(env), newApplyCommand(env), newExportCommand(env))
	cli.AddGroup(cmd, "Understand access:",
		newWhyCommand(env), newWhoCommand(env), newWhatCommand(env), newGetCommand(env), newReviewCommand(env), newAuditCommand(env))
	cli.AddGroup(cmd, "Organizations, clouds and folders:",
		newOrganizationCommand(env), newCloudCommand(env), newFolderCommand(env), newQuotaCommand(env), newOperationCommand(env))
	cli.AddGroup(cmd, "People:",
		newUserCommand(env), newGroupCommand(env), newFederationCommand(env), newGroupMappingCommand(env))
	cli.AddGroup(cmd, "Service accounts and their credentials:",
		newAccountCommand(env), newKeyCommand(env), newWorkloadFederationCommand(env), newFederatedCredentialCommand(env))
	cli.AddGroup(cmd, "Your services:",
		newResourceCommand(env), newCatalogCommand(env))
	cli.AddGroup(cmd, "For operators:", newAdminCommand(env))

	addShortExamples(cmd)
	return cmd
}

func newAdminCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("admin", "Manage settings shared by all organizations (operators only: the owners of the first organization)",
		resourceGroup("organization", "Create and delete organizations", newOrganizationCreateCommand(env), newOrganizationDeleteCommand(env)),
		newQuotaSetCommand(env), newRegistrarCommand(env), newScopeCommand(env), newProviderCommand(env), newRotateCommand(env))
}

func newRotateCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, nil, &cobra.Command{
		Use:   "rotate-signing-key",
		Short: "Rotate the key that signs IAM tokens; existing tokens stay valid",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		reply, err := callMutation(ctx, s, "the rotation", newAdmin, iamv1.AdminServiceClient.RotateSigningKey, &iamv1.RotateSigningKeyRequest{})
		return printChange(env.IO, reply, err)
	})
}

// resourceGroup returns a group of commands.
func resourceGroup(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := cli.Group(use, short)
	cmd.AddCommand(commands...)
	return cmd
}

// authenticatedCommand sets up cmd to act as a user or service account and to accept the given positional
// arguments. It returns cmd.
//
// When the command runs, it obtains an IAM token and resolves the names in its arguments and flags to IDs. It
// then calls the RunFunc with a context that carries the token.
func authenticatedCommand(env *cli.Env, takes arguments, cmd *cobra.Command, run cli.RunFunc) *cobra.Command {
	takes.declare(cmd)
	id := addIdentityFlags(env, cmd)
	cmd.RunE = env.WithServers(func(ctx context.Context, s *cli.Servers, args []string) error {
		created, err := authenticate(ctx, env, s, id)
		if err != nil {
			return explainMissingIAM(err)
		}
		ctx = withIAMToken(ctx, created.GetIamToken())
		if err := newResolver(ctx, s).commandLine(cmd, takes, args); err != nil {
			return explainMissingIAM(err)
		}
		return explainMissingIAM(run(ctx, s, args))
	})
	return cmd
}

// addIdentityFlags adds the connection, TLS and IAM credential flags.
func addIdentityFlags(env *cli.Env, cmd *cobra.Command) *identityOptions {
	env.AddConnectionFlags(cmd)
	env.CredentialFlags.AddTLSFlags(cmd)
	id := &identityOptions{}
	id.add(cmd)
	return id
}

// serverKeyCommand configures cmd to authenticate with one of the server's API keys (--key) instead of an IAM
// token. It returns cmd.
func serverKeyCommand(env *cli.Env, cmd *cobra.Command, run cli.RunFunc) *cobra.Command {
	env.ClusterCommand(cmd, func(ctx context.Context, s *cli.Servers, args []string) error {
		return explainMissingIAM(run(ctx, s, args))
	})
	previousPreRun := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := previousPreRun(cmd, args); err != nil {
			return err
		}
		return rejectAccountKey(env.KeyFile)
	}
	return cmd
}

// rejectAccountKey returns an error if the named file holds a service account key rather than a server API
// key. It ignores read errors, which are reported later when the key is used.
func rejectAccountKey(file string) error {
	// Do not read a pipe here, because it can be read only once.
	if !cli.IsRegularFile(file) {
		return nil
	}
	data, err := system.ReadFile(file)
	if err != nil {
		return nil
	}
	if _, err := credential.ParseKeyFile(data); err != nil {
		return nil
	}
	return fmt.Errorf("%s is the key file of a service account, but --key-file expects a server key; use --iam-key-file", file)
}

func withIAMToken(ctx context.Context, token string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// explainMissingIAM adds setup instructions to err if the error means that the server's IAM is disabled. It
// returns other errors unchanged.
func explainMissingIAM(err error) error {
	var remote *cli.RemoteError
	if !errors.As(err, &remote) || remote.Status.Code() != codes.Unimplemented || !strings.Contains(remote.Status.Message(), "unknown service") {
		return err
	}
	return fmt.Errorf("%s does not serve the IAM; start every node with --iam-master-key-file (\"pemba iam master-key\" creates the key)", remote.Addr)
}
