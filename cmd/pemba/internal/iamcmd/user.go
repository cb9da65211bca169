package iamcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	samlpb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// newAdmin creates a client for AdminService, which has the methods that Yandex Cloud's API lacks.
var newAdmin = iamv1.NewAdminServiceClient

func newUserCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("user", "Manage the users of organizations and federations",
		newUserListCommand(env), newUserAddCommand(env), newUserRemoveCommand(env), newUserSuspendCommand(env), newUserReactivateCommand(env))
}

func newUserListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{{placeholder: "ORGANIZATION|federation/FEDERATION", resolve: resolver.userParent}}, &cobra.Command{
		Use:     "list",
		Short:   "List the users of an organization or of a federation",
		Example: "  pemba iam user list acme\n  pemba iam user list federation/acme/staff",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		kind, id, _ := strings.Cut(args[0], "/")
		return printRows(env.IO, "ID TYPE LOGIN EMAIL", func(token string) ([]*iamv1.User, string, error) {
			if kind == iam.FederationKind {
				r, err := newFederations(s).ListUserAccounts(ctx, &samlpb.ListFederatedUserAccountsRequest{FederationId: id, PageSize: pageSize, PageToken: token})
				return federatedUsers(r.GetUserAccounts()), r.GetNextPageToken(), err
			}
			r, err := newAdmin(s).ListUsers(ctx, &iamv1.ListUsersRequest{OrganizationId: id, PageSize: pageSize, PageToken: token})
			return r.GetUsers(), r.GetNextPageToken(), err
		}, func(u *iamv1.User) []string { return []string{u.GetId(), u.GetType(), u.GetLogin(), u.GetEmail()} })
	})
}

// federatedUsers converts federated users from Yandex Cloud's UserAccount messages to pemba's User messages.
func federatedUsers(accounts []*ompb.UserAccount) (users []*iamv1.User) {
	for _, a := range accounts {
		details := a.GetSamlUserAccount()
		users = append(users, &iamv1.User{Id: a.GetId(), Type: string(iam.FederatedUser), Login: details.GetNameId(), FederationId: details.GetFederationId()})
	}
	return users
}

func newUserAddCommand(env *cli.Env) *cobra.Command {
	var organization, federation, email string
	var cmd *cobra.Command
	cmd = authenticatedCommand(env, arguments{textArg("LOGIN").repeated()}, &cobra.Command{
		Use:   "add (--organization ORGANIZATION | --federation FEDERATION)",
		Short: "Add a user to an organization, or users to a federation; print their IDs",
		Long: `Add a user account to an organization, or users to a federation. They can then sign in, and
you can grant roles to them. LOGIN is the user's name in the identity provider's ID tokens.`,
		Example: "  pemba iam user add ann@example.com --organization acme\n  pemba iam user add ben@example.com eve@example.com --federation acme/staff",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		if federation != "" {
			return addFederatedUsers(ctx, env.IO, s, federation, args)
		}
		if organization == "" || len(args) > 1 {
			return cli.UsageError(cmd, "name one user with --organization, or any number with --federation")
		}

		r, err := callMutation(ctx, s, "adding the user", newAdmin, iamv1.AdminServiceClient.AddUser,
			&iamv1.AddUserRequest{OrganizationId: organization, Login: args[0], Email: email})
		if err != nil {
			return err
		}
		return printCreatedID(env.IO, r.GetUser(), r.GetUser().GetId())
	})

	organizationArg.addFlag(cmd, &organization, "organization", "the %s of a user account")
	cmd.Flags().StringVar(&email, "email", "", "email `ADDRESS` of the user")
	cli.OnlyWith(cmd, cli.Setting{Flag: "organization"}, "email")
	federationArg.addFlag(cmd, &federation, "federation", "the %s of federated users")
	cmd.MarkFlagsMutuallyExclusive("organization", "federation")
	return cmd
}

func addFederatedUsers(ctx context.Context, stdio *cli.IO, s *cli.Servers, federation string, names []string) error {
	op, err := callOperation(ctx, s, "adding the users", newFederations, samlpb.FederationServiceClient.AddUserAccounts,
		&samlpb.AddFederatedUserAccountsRequest{FederationId: federation, NameIds: names})
	if err != nil {
		return err
	}
	added := &samlpb.AddFederatedUserAccountsResponse{}
	if err := op.GetResponse().UnmarshalTo(added); err != nil {
		return fmt.Errorf("operation %s: %w", op.GetId(), err)
	}
	return printRows(stdio, "", func(string) ([]*iamv1.User, string, error) { return federatedUsers(added.GetUserAccounts()), "", nil },
		func(u *iamv1.User) []string { return []string{u.GetId()} })
}

// federationOf returns the ID of a user's federation. If the user is not federated, it returns an error that
// includes the given advice.
func federationOf(ctx context.Context, s *cli.Servers, user, advice string) (string, error) {
	r, err := newAdmin(s).GetUser(ctx, &iamv1.GetUserRequest{UserId: user})
	if err != nil {
		return "", err
	}
	federation := r.GetUser().GetFederationId()
	if federation == "" {
		return "", fmt.Errorf("%s is a user account, which can belong to several organizations; %s", user, advice)
	}
	return federation, nil
}

func newUserRemoveCommand(env *cli.Env) *cobra.Command {
	var organization string
	cmd := authenticatedCommand(env, arguments{userArg}, &cobra.Command{
		Use:   "remove",
		Short: "Remove a user and their access bindings from a federation or an organization",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		if organization != "" {
			reply, err := callMutation(ctx, s, "removing the user", newAdmin, iamv1.AdminServiceClient.RemoveUser,
				&iamv1.RemoveUserRequest{OrganizationId: organization, UserId: args[0]})
			return printChange(env.IO, reply, err)
		}
		federation, err := federationOf(ctx, s, args[0], "name one with --organization")
		if err != nil {
			return err
		}
		op, err := callOperation(ctx, s, "removing the user", newFederations, samlpb.FederationServiceClient.DeleteUserAccounts,
			&samlpb.DeleteFederatedUserAccountsRequest{FederationId: federation, SubjectIds: args})
		return printOperation(env.IO, op, err)
	})
	organizationArg.addFlag(cmd, &organization, "organization", "the %s; required for a user account")
	return cmd
}

func newUserSuspendCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{userArg}, &cobra.Command{Use: "suspend", Short: "Stop a federated user from signing in and using their tokens"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			federation, err := federationOf(ctx, s, args[0], `it cannot be suspended, so use "pemba iam user remove"`)
			if err != nil {
				return err
			}
			op, err := callOperation(ctx, s, "suspending the user", newFederations, samlpb.FederationServiceClient.SuspendUserAccounts,
				&samlpb.SuspendFederatedUserAccountsRequest{FederationId: federation, SubjectIds: args})
			return printOperation(env.IO, op, err)
		})
}

func newUserReactivateCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{userArg}, &cobra.Command{Use: "reactivate", Short: "Reactivate a suspended user"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			federation, err := federationOf(ctx, s, args[0], "it is never suspended")
			if err != nil {
				return err
			}
			op, err := callOperation(ctx, s, "reactivating the user", newFederations, samlpb.FederationServiceClient.ReactivateUserAccounts,
				&samlpb.ReactivateFederatedUserAccountsRequest{FederationId: federation, SubjectIds: args})
			return printOperation(env.IO, op, err)
		})
}
