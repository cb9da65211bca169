package iamcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// newAdmin creates a client of pemba's own service, which has the methods that Yandex Cloud's API lacks.
var newAdmin = iamv1.NewAdminServiceClient

func newUserCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("user", "Manage the users of an organization",
		newUserListCommand(env), newUserGetCommand(env), newUserAddCommand(env), newUserRemoveCommand(env))
}

func newUserListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{organizationArg}, &cobra.Command{Use: "list", Short: "List the users of an organization"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "ID TYPE LOGIN EMAIL", func(token string) ([]*iamv1.User, string, error) {
				r, err := newAdmin(s).ListUsers(ctx, &iamv1.ListUsersRequest{OrganizationId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetUsers(), r.GetNextPageToken(), err
			}, func(u *iamv1.User) []string { return []string{u.GetId(), u.GetType(), u.GetLogin(), u.GetEmail()} })
		})
}

func newUserGetCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{userArg}, &cobra.Command{Use: "get", Short: "Print a user"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			r, err := newAdmin(s).GetUser(ctx, &iamv1.GetUserRequest{UserId: args[0]})
			if err != nil {
				return err
			}
			return printUser(env.IO, r.GetUser())
		})
}

func printUser(stdio *cli.IO, u *iamv1.User) error {
	pairs := []string{"id", u.GetId(), "type", u.GetType(), "login", u.GetLogin(), "email", u.GetEmail(), "federation", u.GetFederationId()}
	for _, id := range u.GetOrganizationIds() {
		pairs = append(pairs, "organization", id)
	}
	return printFields(stdio, u, append(pairs, "created", timeText(u.GetCreatedAt()))...)
}

func newUserAddCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.AddUserRequest{}
	cmd := authenticatedCommand(env, arguments{textArg("LOGIN")}, &cobra.Command{
		Use: "add --organization ORGANIZATION", Short: "Add a user to an organization; print the ID",
		Long: `Add a user to an organization, so that you can grant roles to them. With --federation, it
is a federated user, and LOGIN is the name in the federation. An identity provider
authenticates users: see "pemba iam provider".`,
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		r.Login = args[0]
		if r.FederationId != "" {
			r.Type = "federatedUser"
		}
		reply, err := callMutation(ctx, s, "adding the user", newAdmin, iamv1.AdminServiceClient.AddUser, r)
		if err != nil {
			return err
		}
		return printCreatedID(env.IO, reply.GetUser(), reply.GetUser().GetId())
	})
	organizationArg.addFlag(cmd, &r.OrganizationId, "organization", "the %s")
	cmd.Flags().StringVar(&r.Email, "email", "", "email address of the user")
	federationArg.addFlag(cmd, &r.FederationId, "federation", "the user's %s")
	return requireFlags(cmd, "organization")
}

func newUserRemoveCommand(env *cli.Env) *cobra.Command {
	var organization string
	cmd := authenticatedCommand(env, arguments{userArg}, &cobra.Command{
		Use: "remove --organization ORGANIZATION", Short: "Remove a user and their access bindings from an organization",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		reply, err := callMutation(ctx, s, "removing the user", newAdmin, iamv1.AdminServiceClient.RemoveUser,
			&iamv1.RemoveUserRequest{OrganizationId: organization, UserId: args[0]})
		return printChange(env.IO, reply, err)
	})
	organizationArg.addFlag(cmd, &organization, "organization", "the %s")
	return requireFlags(cmd, "organization")
}
