package iamcmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newScopeCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("scope", "Let service accounts use their IAM tokens in place of a server key", newScopeListCommand(env), newScopeSetCommand(env))
}

func newScopeListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{organizationArg.optional()}, &cobra.Command{
		Use:     "list",
		Short:   "List the service accounts that have scopes; only operators may omit the organization",
		Example: "  pemba iam admin scope list",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return printRows(env.IO, "ACCOUNT NAME SCOPES TENANTS", func(token string) ([]*iamv1.AccountScopes, string, error) {
			r, err := newAdmin(s).ListAccountScopes(ctx, &iamv1.ListAccountScopesRequest{OrganizationId: optionalArg(args), PageToken: token})
			return r.GetAccounts(), r.GetNextPageToken(), err
		}, func(a *iamv1.AccountScopes) []string {
			tenants := cmp.Or(strings.Join(a.GetTenants(), ","), "-")
			return []string{"serviceAccount:" + a.GetServiceAccountId(), a.GetName(), strings.Join(a.GetScopes(), ","), tenants}
		})
	})
}

func newScopeSetCommand(env *cli.Env) *cobra.Command {
	request := &iamv1.SetAccountScopesRequest{}
	cmd := authenticatedCommand(env, arguments{accountArg}, &cobra.Command{
		Use:   "set --scopes SCOPES",
		Short: "Replace the scopes and tenants of a service account",
		Long: `Replace the scopes and tenants of a service account. Its IAM tokens then work wherever a
server key with these restrictions does. With the check scope, the tenant _iam allows
Authenticate and Authorize, for all organizations. Users and groups cannot have scopes,
because services receive their tokens and could replay them.

Only operators (the owners of the first organization) may do this. Afterward, only they
can create credentials for the account or act as it. The command lists the credentials
that already exist, and the resources that run as the account. Delete those that you do
not recognize.`,
		Example: "  pemba iam admin scope set serviceAccount:docs --scopes check,write --tenants docs",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		if slices.Equal(request.GetScopes(), []string{"none"}) {
			request.Scopes = nil
		}
		request.ServiceAccountId = args[0]
		reply, err := callMutation(ctx, s, "setting the scopes", newAdmin, iamv1.AdminServiceClient.SetAccountScopes, request)
		if err != nil || env.JSON || len(reply.GetCredentials()) == 0 {
			return printChange(env.IO, reply, err)
		}

		text := "These credentials and resources can use the scopes. Delete those that you do not know:\n"
		for _, r := range reply.GetCredentials() {
			text += "  " + resourceText(r) + "\n"
		}
		if !reply.GetComplete() {
			text += "  and more, which are not listed\n"
		}
		return cli.PrintText(env.Out, text)
	})

	cmd.Flags().StringSliceVar(&request.Scopes, "scopes", nil, "`SCOPES` of the account: any of check,read,write,schema,watch,tenant,audit; or none")
	cmd.Flags().StringSliceVar(&request.Tenants, "tenants", nil, "`TENANTS` in which the scopes apply, by name (default: only _iam, for the check scope)")
	return requireFlags(cmd, "scopes")
}
