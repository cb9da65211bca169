package iamcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newRegistrarCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("registrar", "Manage registrars, the service accounts that may register resources of a service",
		newRegistrarListCommand(env),
		newRegistrarChangeCommand(env, "add", "Let a service account register the resources of a service",
			func(ctx context.Context, s *cli.Servers, r *iamv1.Registrar) error {
				reply, err := callMutation(ctx, s, "adding the registrar", newAdmin, iamv1.AdminServiceClient.AddRegistrar, &iamv1.AddRegistrarRequest{Registrar: r})
				return printChange(env.IO, reply, err)
			}),
		newRegistrarChangeCommand(env, "remove", "Stop a service account from registering the resources of a service",
			func(ctx context.Context, s *cli.Servers, r *iamv1.Registrar) error {
				reply, err := callMutation(ctx, s, "removing the registrar", newAdmin, iamv1.AdminServiceClient.RemoveRegistrar,
					&iamv1.RemoveRegistrarRequest{Registrar: r})
				return printChange(env.IO, reply, err)
			}))
}

func newRegistrarListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, nil, &cobra.Command{Use: "list", Short: "List the registrars of all services"},
		func(ctx context.Context, s *cli.Servers, _ []string) error {
			return printRows(env.IO, "SERVICE ACCOUNT", func(string) ([]*iamv1.Registrar, string, error) {
				r, err := newAdmin(s).ListRegistrars(ctx, &iamv1.ListRegistrarsRequest{})
				return r.GetRegistrars(), "", err
			}, func(r *iamv1.Registrar) []string {
				return []string{r.GetService(), "serviceAccount:" + r.GetServiceAccountId()}
			})
		})
}

func newRegistrarChangeCommand(env *cli.Env, verb, short string, change func(context.Context, *cli.Servers, *iamv1.Registrar) error) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("SERVICE"), accountArg}, &cobra.Command{
		Use:   verb,
		Short: short,
		Long: short + `, in all organizations.
SERVICE is the part of a resource kind before the dot: compute owns compute.instance.
Only operators (the owners of the first organization) may do this.`,
		Example: "  pemba iam admin registrar " + verb + " compute serviceAccount:ci",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return change(ctx, s, &iamv1.Registrar{Service: args[0], ServiceAccountId: args[1]})
	})
}
