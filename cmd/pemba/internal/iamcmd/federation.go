package iamcmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	samlpb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newFederationCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("federation", "Manage federations: the identity providers with which an organization's users sign in",
		newFederationListCommand(env), newFederationCreateCommand(env), newFederationUpdateCommand(env), newFederationDeleteCommand(env))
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

// printFederation prints a federation, followed by its identity provider if it has one.
func printFederation(ctx context.Context, stdio *cli.IO, s *cli.Servers, f *samlpb.Federation) error {
	// Hide the SAML settings. They have no effect, and could be confused with the identity provider's
	// settings.
	f.Issuer = ""
	f.SsoUrl = ""
	f.SsoBinding = 0
	f.SecuritySettings = nil
	provider, err := providerOf(ctx, s, &iamv1.GetIdentityProviderRequest{FederationId: f.GetId()})
	switch {
	case hasNoProvider(err):
		return printMessages(stdio, f)
	case err != nil:
		return err
	}
	return printMessages(stdio, f, provider)
}

func newFederationCreateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var provider providerFlags
	var maxAge time.Duration
	request := &samlpb.CreateFederationRequest{}
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use:   "create --organization ORGANIZATION --issuer URL --client-id ID",
		Short: "Create a federation; print its ID",
		Long: `Create a federation whose users sign in with an OpenID Connect issuer. Register pemba there
as a public client with PKCE and the redirect URI http://127.0.0.1/callback, with any port.`,
		Example: "  pemba iam federation create staff --organization acme " +
			"--issuer https://sso.example.com/realms/acme --client-id pemba --name-claim email",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		setRequest, err := provider.request(env.IO, nil)
		if err != nil {
			return err
		}

		request.CookieMaxAge = loginAge(maxAge)
		request.Name = args[0]
		request.Description = meta.description
		request.Labels = meta.labels
		// Yandex Cloud's API requires SAML settings. They have no effect.
		request.Issuer = provider.issuer
		request.SsoUrl = provider.issuer
		request.SsoBinding = samlpb.BindingType_REDIRECT

		created := &samlpb.Federation{}
		op, err := callOperation(ctx, s, "creating the federation", newFederations, samlpb.FederationServiceClient.Create, request)
		id, err := createdID(op, err, created)
		if err != nil {
			return err
		}

		if _, err := setProvider(ctx, s, id, setRequest); err != nil {
			return fmt.Errorf("federation %s was created, but its users cannot sign in yet; continue with \"pemba iam federation update\": %w", id, err)
		}
		return printCreatedID(env.IO, created, id)
	})

	meta.add(cmd)
	provider.add(cmd)
	addMaxLoginAge(cmd, &maxAge, "10m to 12h")
	organizationArg.addFlag(cmd, &request.OrganizationId, "organization", "its %s")
	cmd.Flags().BoolVar(&request.AutoCreateAccountOnLogin, "create-users", false, "on first login, add any user that the issuer authenticates")
	cmd.Flags().BoolVar(&request.CaseInsensitiveNameIds, "ignore-case", false, "treat user names as case-insensitive; cannot be changed once users exist")
	return requireFlags(cmd, "organization", "issuer", "client-id")
}

func newFederationUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var provider providerFlags
	var maxAge time.Duration
	request := &samlpb.UpdateFederationRequest{}
	cmd := authenticatedCommand(env, arguments{federationArg}, &cobra.Command{
		Use:   "update",
		Short: "Update a federation or its identity provider",
		Long: `Update a federation or its identity provider. The issuer can sign in as any user, so to change
the provider, you need permission to act as all users of the federation. The users, the group
mapping and --create-users also apply to a new issuer, so change them first.
` + providerChangeHelp,
		Example: "  pemba iam federation update acme/staff --create-users=false\n  pemba iam federation update acme/staff --groups-claim roles",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		mask, errUnchanged := meta.mask("create-users", "max-login-age")
		switch {
		case provider.isChanged() && errUnchanged == nil:
			// The federation and its provider cannot be updated atomically. Between the two writes, an issuer
			// would be active with settings that were meant for a different issuer.
			return cli.UsageError(provider.cmd, "use one command for the federation, and another for its identity provider")
		case provider.isChanged():
			return provider.update(ctx, env.IO, s, args[0])
		case errUnchanged != nil:
			return errUnchanged
		}

		for i, path := range mask.Paths {
			mask.Paths[i] = cmp.Or(federationFields[path], path)
		}
		request.CookieMaxAge = loginAge(maxAge)
		request.FederationId = args[0]
		request.UpdateMask = mask
		request.Name = meta.name
		request.Description = meta.description
		request.Labels = meta.labels

		op, err := callOperation(ctx, s, "updating the federation", newFederations, samlpb.FederationServiceClient.Update, request)
		return printOperation(env.IO, op, err)
	})

	meta.addUpdate(cmd)
	provider.addUpdate(cmd)
	addMaxLoginAge(cmd, &maxAge, "10m to 12h")
	cmd.Flags().BoolVar(&request.AutoCreateAccountOnLogin, "create-users", false, "on first login, add any user that the issuer authenticates")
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
