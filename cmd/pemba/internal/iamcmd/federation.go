package iamcmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	operationpb "github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	samlpb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newFederationCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("federation", "Manage federations: users whom an identity provider authenticates",
		newFederationListCommand(env), newFederationGetCommand(env), newFederationCreateCommand(env),
		newFederationUpdateCommand(env), newFederationDeleteCommand(env),
		newFederationUsersCommand(env), newFederationAddCommand(env),
		newFederationUserCommand(env, "remove", "Remove users from a federation, with their access bindings", removeFederatedUsers),
		newFederationUserCommand(env, "suspend", "Stop users from signing in and using their tokens", suspendFederatedUsers),
		newFederationUserCommand(env, "reactivate", "Reverse \"suspend\"", reactivateFederatedUsers))
}

var newFederations = samlpb.NewFederationServiceClient

func newFederationListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{organizationArg}, &cobra.Command{Use: "list", Short: "List the federations of an organization"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "ID NAME DESCRIPTION", func(token string) ([]*samlpb.Federation, string, error) {
				r, err := newFederations(s).List(ctx, &samlpb.ListFederationsRequest{OrganizationId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetFederations(), r.GetNextPageToken(), err
			}, func(f *samlpb.Federation) []string { return []string{f.GetId(), f.GetName(), f.GetDescription()} })
		})
}

func newFederationGetCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{federationArg}, &cobra.Command{
		Use:   "get",
		Short: "Print a federation; \"pemba iam provider get\" shows how its users sign in",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		f, err := newFederations(s).Get(ctx, &samlpb.GetFederationRequest{FederationId: args[0]})
		if err != nil {
			return err
		}
		return printFields(env.IO, f, "id", f.GetId(), "name", f.GetName(), "organization", f.GetOrganizationId(), "description", f.GetDescription(),
			"labels", labelsText(f.GetLabels()), "create_users", yesIfSet(f.GetAutoCreateAccountOnLogin()), "ignore_case", yesIfSet(f.GetCaseInsensitiveNameIds()),
			"max_login_age", loginAgeText(f.GetCookieMaxAge()), "created", timeText(f.GetCreatedAt()))
	})
}

// yesIfSet returns "yes" for a setting that is on. It returns "" for one that is off, so that
// printFields leaves the setting out.
func yesIfSet(enabled bool) string {
	if enabled {
		return "yes"
	}
	return ""
}

func newFederationCreateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var provider providerFlags
	var maxAge time.Duration
	r := &samlpb.CreateFederationRequest{}
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use: "create --organization ORGANIZATION --issuer URL --client-id ID", Short: "Create a federation; print its ID",
		Long: `Create a federation whose users sign in with an OpenID Connect issuer. Register pemba there
as a public client with PKCE and the redirect URI http://127.0.0.1/callback, with any port.`,
		Example: "  pemba iam federation create staff --organization acme " +
			"--issuer https://sso.example.com/realms/acme --client-id pemba --name-claim email",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		setRequest, err := provider.request(env.IO)
		if err != nil {
			return err
		}
		r.CookieMaxAge = loginAge(maxAge)
		r.Name = args[0]
		r.Description = meta.description
		r.Labels = meta.labels
		// Yandex Cloud's API requires SAML settings. They have no effect.
		r.Issuer = provider.issuer
		r.SsoUrl = provider.issuer
		r.SsoBinding = samlpb.BindingType_REDIRECT
		created := &samlpb.Federation{}
		op, err := callOperation(ctx, s, "creating the federation", newFederations, samlpb.FederationServiceClient.Create, r)
		id, err := createdID(op, err, created)
		if err != nil {
			return err
		}
		if _, err := setProvider(ctx, s, id, setRequest); err != nil {
			return fmt.Errorf("federation %s was created, but its users cannot sign in yet; continue with \"pemba iam provider set\": %w", id, err)
		}
		return printCreatedID(env.IO, created, id)
	})
	meta.add(cmd)
	provider.add(cmd)
	addMaxLoginAge(cmd, &maxAge, "10m to 12h")
	organizationArg.addFlag(cmd, &r.OrganizationId, "organization", "its %s")
	cmd.Flags().BoolVar(&r.AutoCreateAccountOnLogin, "create-users", false, "add everybody whom the issuer authenticates at their first login")
	cmd.Flags().BoolVar(&r.CaseInsensitiveNameIds, "ignore-case", false, "ignore the case of users' names; fixed once there are users")
	return requireFlags(cmd, "organization", "issuer", "client-id")
}

func newFederationUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var maxAge time.Duration
	r := &samlpb.UpdateFederationRequest{}
	cmd := authenticatedCommand(env, arguments{federationArg}, &cobra.Command{
		Use:   "update",
		Short: "Update a federation; \"pemba iam provider set\" changes how its users sign in",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		mask, err := meta.mask("create-users", "max-login-age")
		if err != nil {
			return err
		}
		for i, path := range mask.Paths {
			mask.Paths[i] = cmp.Or(federationFields[path], path)
		}
		r.CookieMaxAge = loginAge(maxAge)
		r.FederationId = args[0]
		r.UpdateMask = mask
		r.Name = meta.name
		r.Description = meta.description
		r.Labels = meta.labels
		op, err := callOperation(ctx, s, "updating the federation", newFederations, samlpb.FederationServiceClient.Update, r)
		return printOperation(env.IO, op, err)
	})
	meta.addUpdate(cmd)
	addMaxLoginAge(cmd, &maxAge, "10m to 12h")
	cmd.Flags().BoolVar(&r.AutoCreateAccountOnLogin, "create-users", false, "add everybody whom the issuer authenticates at their first login")
	return cmd
}

func newFederationDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{federationArg}, &cobra.Command{
		Use:   "delete",
		Short: "Delete a federation with its users and their access bindings",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "deleting the federation", newFederations, samlpb.FederationServiceClient.Delete,
			&samlpb.DeleteFederationRequest{FederationId: args[0]})
		return printOperation(env.IO, op, err)
	})
}

func newFederationUsersCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{federationArg}, &cobra.Command{Use: "users", Short: "List the users of a federation"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "ID NAME", func(token string) ([]*ompb.UserAccount, string, error) {
				r, err := newFederations(s).ListUserAccounts(ctx,
					&samlpb.ListFederatedUserAccountsRequest{FederationId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetUserAccounts(), r.GetNextPageToken(), err
			}, userCells)
		})
}

func userCells(u *ompb.UserAccount) []string {
	return []string{u.GetId(), u.GetSamlUserAccount().GetNameId()}
}

func newFederationAddCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{federationArg, textArg("NAME").repeated()}, &cobra.Command{
		Use: "add", Short: "Add users to a federation; print their IDs",
		Long: "Add users to a federation, so that they can sign in and you can grant roles to them. NAME is what the issuer's ID tokens call them.",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "adding the users", newFederations, samlpb.FederationServiceClient.AddUserAccounts,
			&samlpb.AddFederatedUserAccountsRequest{FederationId: args[0], NameIds: args[1:]})
		if err != nil {
			return err
		}
		added := &samlpb.AddFederatedUserAccountsResponse{}
		if err := op.GetResponse().UnmarshalTo(added); err != nil {
			return fmt.Errorf("operation %s: %w", op.GetId(), err)
		}
		return printRows(env.IO, "", func(string) ([]*ompb.UserAccount, string, error) { return added.GetUserAccounts(), "", nil }, userCells)
	})
}

// A federatedUserChange changes the given users of the federation with the given ID.
type federatedUserChange func(ctx context.Context, s *cli.Servers, id string, users []string) (*operationpb.Operation, error)

func removeFederatedUsers(ctx context.Context, s *cli.Servers, id string, users []string) (*operationpb.Operation, error) {
	return callOperation(ctx, s, "removing the users", newFederations, samlpb.FederationServiceClient.DeleteUserAccounts,
		&samlpb.DeleteFederatedUserAccountsRequest{FederationId: id, SubjectIds: users})
}

func suspendFederatedUsers(ctx context.Context, s *cli.Servers, id string, users []string) (*operationpb.Operation, error) {
	return callOperation(ctx, s, "suspending the users", newFederations, samlpb.FederationServiceClient.SuspendUserAccounts,
		&samlpb.SuspendFederatedUserAccountsRequest{FederationId: id, SubjectIds: users})
}

func reactivateFederatedUsers(ctx context.Context, s *cli.Servers, id string, users []string) (*operationpb.Operation, error) {
	return callOperation(ctx, s, "reactivating the users", newFederations, samlpb.FederationServiceClient.ReactivateUserAccounts,
		&samlpb.ReactivateFederatedUserAccountsRequest{FederationId: id, SubjectIds: users})
}

// newFederationUserCommand returns a command that calls change for the users in its arguments.
func newFederationUserCommand(env *cli.Env, verb, short string, change federatedUserChange) *cobra.Command {
	return authenticatedCommand(env, arguments{federationArg, userArg.repeated()}, &cobra.Command{Use: verb, Short: short},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			op, err := change(ctx, s, args[0], args[1:])
			return printOperation(env.IO, op, err)
		})
}
