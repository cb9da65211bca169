package iamcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/catalogue"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newCatalogueCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, nil, &cobra.Command{
		Use: "catalogue", Short: "Print all resource kinds, permissions, roles and scopes",
		Long: `Print the catalogue of all resource kinds, permissions, roles and scopes of API keys.
To add your own service to it, use "pemba iam apply".`,
		Example: "  pemba iam catalogue | grep compute.instances",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		source, err := readCatalogue(ctx, s)
		if err != nil {
			return err
		}
		_, err = env.Data().Write(source)
		return err
	})
}

// readCatalogue returns the source text of the cluster's catalogue.
func readCatalogue(ctx context.Context, s *cli.Servers) ([]byte, error) {
	r, err := newAdmin(s).GetCatalogue(ctx, &iamv1.GetCatalogueRequest{})
	return r.GetSource(), err
}

// setService replaces the declaration of a service.
func (f fileServer) setService(ctx context.Context, s catalogue.Service) error {
	r := &iamv1.SetServiceRequest{Name: s.Name, Version: s.Version, Kinds: map[string]*iamv1.ServiceKind{}, Roles: map[string]*iamv1.ServiceRole{}}
	for id, k := range s.Kinds {
		r.Kinds[id] = &iamv1.ServiceKind{Plural: k.Plural, Parents: k.Parents, Actions: k.Actions}
	}
	for id, role := range s.Roles {
		r.Roles[id] = &iamv1.ServiceRole{Description: role.Description, Includes: role.Includes, Permissions: role.Permissions}
	}
	_, err := callMutation(ctx, f.Servers, "changing the service "+s.Name, newAdmin, iamv1.AdminServiceClient.SetService, r)
	return err
}
