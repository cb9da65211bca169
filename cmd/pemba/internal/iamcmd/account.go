package iamcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	operationpb "github.com/yandex-cloud/go-genproto/yandex/cloud/operation"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newAccountCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("service-account", "Manage service accounts, the identities for applications",
		newAccountListCommand(env), newAccountCreateCommand(env), newAccountUpdateCommand(env),
		newAccountSuspendCommand(env), newAccountReactivateCommand(env), newAccountDeleteCommand(env))
}

var newAccounts = iampb.NewServiceAccountServiceClient

func newAccountListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{folderArg}, &cobra.Command{Use: "list", Short: "List the service accounts of a folder"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "ID NAME STATUS DESCRIPTION", func(token string) ([]*iampb.ServiceAccount, string, error) {
				r, err := newAccounts(s).List(ctx, &iampb.ListServiceAccountsRequest{FolderId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetServiceAccounts(), r.GetNextPageToken(), err
			}, func(m *iampb.ServiceAccount) []any {
				return []any{m.GetId(), m.GetName(), statusCell(accountStatus(m), "active"), m.GetDescription()}
			})
		})
}

func accountStatus(m *iampb.ServiceAccount) string { return strings.ToLower(m.GetStatus().String()) }

func newAccountCreateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var folder string
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use:     "create --folder FOLDER",
		Short:   "Create a service account; print its ID",
		Example: "  pemba iam service-account create ci --folder acme/shop/production --expires-at 2030-01-31T00:00:00Z",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		expires, err := meta.expiry()
		if err != nil {
			return err
		}
		op, err := callOperation(ctx, s, "creating the account", newAccounts, iampb.ServiceAccountServiceClient.Create, &iampb.CreateServiceAccountRequest{
			FolderId:    folder,
			Name:        args[0],
			Description: meta.description,
			Labels:      meta.labels,
			ExpiresAt:   expires,
		})
		return printCreated(env.IO, op, err, &iampb.ServiceAccount{})
	})
	meta.add(cmd)
	meta.addExpiry(cmd)
	folderArg.addFlag(cmd, &folder, "folder", "its %s")
	return requireFlags(cmd, "folder")
}

func newAccountUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	cmd := authenticatedCommand(env, arguments{accountArg}, &cobra.Command{Use: "update", Short: "Update a service account"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			mask, err := meta.mask()
			if err != nil {
				return err
			}
			expires, err := meta.expiry()
			if err != nil {
				return err
			}
			op, err := callOperation(ctx, s, "updating the account", newAccounts, iampb.ServiceAccountServiceClient.Update, &iampb.UpdateServiceAccountRequest{
				ServiceAccountId: args[0],
				UpdateMask:       mask,
				Name:             meta.name,
				Description:      meta.description,
				Labels:           meta.labels,
				ExpiresAt:        expires,
			})
			return printOperation(env.IO, op, err)
		})
	meta.addUpdate(cmd)
	meta.addExpiry(cmd)
	return cmd
}

func newAccountSuspendCommand(env *cli.Env) *cobra.Command {
	var reason string
	cmd := newAccountChangeCommand(env, "suspend", "Suspend a service account, so that it cannot authenticate",
		func(ctx context.Context, s *cli.Servers, id string) (*operationpb.Operation, error) {
			return callOperation(ctx, s, "suspending the account", newAccounts, iampb.ServiceAccountServiceClient.Suspend,
				&iampb.SuspendServiceAccountRequest{ServiceAccountId: id, Reason: reason})
		})
	cmd.Flags().StringVar(&reason, "reason", "", "the reason for this change: one line of `TEXT` for the audit trail")
	return cmd
}

func newAccountReactivateCommand(env *cli.Env) *cobra.Command {
	return newAccountChangeCommand(env, "reactivate", "Reactivate a suspended service account",
		func(ctx context.Context, s *cli.Servers, id string) (*operationpb.Operation, error) {
			return callOperation(ctx, s, "reactivating the account", newAccounts, iampb.ServiceAccountServiceClient.Reactivate,
				&iampb.ReactivateServiceAccountRequest{ServiceAccountId: id})
		})
}

func newAccountDeleteCommand(env *cli.Env) *cobra.Command {
	return newAccountChangeCommand(env, "delete", "Delete a service account with its keys and access bindings",
		func(ctx context.Context, s *cli.Servers, id string) (*operationpb.Operation, error) {
			return callOperation(ctx, s, "deleting the account", newAccounts, iampb.ServiceAccountServiceClient.Delete,
				&iampb.DeleteServiceAccountRequest{ServiceAccountId: id})
		})
}

// newAccountChangeCommand returns a command that takes a service account as its argument. The command applies
// the given function to the account and prints the resulting operation.
func newAccountChangeCommand(env *cli.Env, use, short string,
	change func(ctx context.Context, s *cli.Servers, id string) (*operationpb.Operation, error)) *cobra.Command {
	return authenticatedCommand(env, arguments{accountArg}, &cobra.Command{Use: use, Short: short},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			op, err := change(ctx, s, args[0])
			return printOperation(env.IO, op, err)
		})
}
