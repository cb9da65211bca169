package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/internal/system"
)

func (a *app) iamCommand() *cobra.Command {
	cmd := group("iam", "Manage the built-in IAM: resources, service accounts, roles, access bindings")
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
		a.iamMasterKeyCommand(), a.iamInitCommand(), a.iamTokenCommand(), a.iamLoginCommand(), a.iamLogoutCommand(),
		a.iamOrganizationCommand(), a.iamCloudCommand(), a.iamFolderCommand(),
		a.iamAccountCommand(), a.iamKeyCommand(), a.iamAPIKeyCommand(), a.iamGroupCommand(), a.iamUserCommand(),
		a.iamAccessKeyCommand(),
		a.iamFederationCommand(), a.iamProviderCommand(),
		a.iamRoleCommand(), a.iamBindingCommand(),
		a.iamWorkloadFederationCommand(), a.iamFederatedCredentialCommand(),
		a.iamResourceCommand(), a.iamRegistrarCommand(), a.iamKindsCommand(), a.iamCatalogueCommand(),
		a.iamQuotaCommand(),
		a.iamWhyCommand(), a.iamWhoCommand(), a.iamWhatCommand(),
		a.iamAuthorizeCommand(), a.iamAuthenticateCommand(),
		a.iamOperationCommand(), a.iamRotateCommand(),
		a.iamApplyCommand(), a.iamExportCommand(),
		a.iamAuditCommand(),
	)
	return cmd
}

// nouns is a group that also answers to its plural.
func nouns(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := group(use, short)
	cmd.Aliases = []string{use + "s"}
	cmd.AddCommand(commands...)
	return cmd
}

// identified is a command that sends an IAM token of its caller.
func (a *app) identified(cmd *cobra.Command, w work) *cobra.Command {
	a.identifying(cmd)
	cmd.RunE = a.dialled(func(ctx context.Context, s *servers, args []string) error {
		made, err := a.identify(ctx, s)
		if err != nil {
			return withoutLayer(err)
		}
		return withoutLayer(w(withIAMToken(ctx, made.GetIamToken()), s, args))
	})
	return cmd
}

// identifying adds the flags of such a command.
func (a *app) identifying(cmd *cobra.Command) {
	a.connecting(cmd)
	a.credentialOptions.addConnection(cmd)
	a.identityOptions.add(cmd)
}

// keyed is a command that the server's keys admit.
func (a *app) keyed(cmd *cobra.Command, w work) *cobra.Command {
	a.askingCluster(cmd, func(ctx context.Context, s *servers, args []string) error {
		return withoutLayer(w(ctx, s, args))
	})
	before := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := before(cmd, args); err != nil {
			return err
		}
		return notAccountsKey(a.keyFile)
	}
	return cmd
}

// notAccountsKey returns an error if a file that should contain a server's key is the key file of a
// service account. It ignores other errors, because credentialOptions.readKey returns them.
func notAccountsKey(file string) error {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // a pipe is read once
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

// withoutLayer explains the error of a server that does not serve the IAM.
func withoutLayer(err error) error {
	var remote *remoteError
	if !errors.As(err, &remote) || remote.status.Code() != codes.Unimplemented || !strings.Contains(remote.status.Message(), "unknown service") {
		return err
	}
	return fmt.Errorf("%s does not serve the IAM; start every node with --iam-master-key-file (\"pemba iam master-key\" creates the key)", remote.addr)
}
