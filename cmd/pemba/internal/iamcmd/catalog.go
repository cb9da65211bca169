package iamcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/catalog"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newCatalogCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("kinds|scopes").optional()}, &cobra.Command{
		Use:   "catalog",
		Short: "Print the resource kinds, the API key scopes, or the whole catalog",
		Long: `Print the catalog of all resource kinds, permissions, roles and API key scopes, or only list
the kinds or the scopes. To add your own service to it, use "pemba iam apply".`,
		Example: "  pemba iam catalog kinds\n  pemba iam catalog | grep compute.instances",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		switch part := optionalArg(args); part {
		case "kinds":
			return printKinds(ctx, env.IO, s)
		case "scopes":
			return printScopes(ctx, env.IO, s)
		case "":
			source, err := readCatalog(ctx, s)
			if err != nil {
				return err
			}
			_, err = env.Data().Write(source)
			return err
		default:
			return fmt.Errorf("the catalog has no part %q; use kinds or scopes", part)
		}
	})
}

func printKinds(ctx context.Context, stdio *cli.IO, s *cli.Servers) error {
	return printRows(stdio, "KIND PERMISSIONS IN ACCOUNTS", func(string) ([]*iamv1.ResourceKind, string, error) {
		r, err := newAdmin(s).ListResourceKinds(ctx, &iamv1.ListResourceKindsRequest{})
		return r.GetResourceKinds(), "", err
	}, func(k *iamv1.ResourceKind) []string {
		return []string{k.GetId(), k.GetPermissionPrefix() + ".*", strings.Join(k.GetParentKinds(), ","), accountsText(k)}
	})
}

// accountsText lists the service account flags for registering a resource of kind k. Optional flags are in
// brackets.
func accountsText(k *iamv1.ResourceKind) string {
	var flags []string
	for _, f := range []struct {
		name string
		use  iamv1.ServiceAccountRequirement
	}{{"--service-account", k.GetServiceAccountRequirement()}, {"--node-service-account", k.GetNodeServiceAccountRequirement()}} {
		switch f.use {
		case iamv1.ServiceAccountRequirement_SERVICE_ACCOUNT_REQUIREMENT_OPTIONAL:
			flags = append(flags, "["+f.name+"]")
		case iamv1.ServiceAccountRequirement_SERVICE_ACCOUNT_REQUIREMENT_REQUIRED:
			flags = append(flags, f.name)
		}
	}
	return strings.Join(flags, " ")
}

func printScopes(ctx context.Context, stdio *cli.IO, s *cli.Servers) error {
	return printRows(stdio, "SCOPE", func(token string) (page []*wrapperspb.StringValue, next string, err error) {
		r, err := newAPIKeys(s).ListScopes(ctx, &iampb.ListApiKeyScopesRequest{PageSize: pageSize, PageToken: token})
		for _, scope := range r.GetScopes() {
			page = append(page, wrapperspb.String(scope))
		}
		return page, r.GetNextPageToken(), err
	}, func(scope *wrapperspb.StringValue) []string { return []string{scope.GetValue()} })
}

// readCatalog returns the source text of the cluster's catalog.
func readCatalog(ctx context.Context, s *cli.Servers) ([]byte, error) {
	r, err := newAdmin(s).GetCatalog(ctx, &iamv1.GetCatalogRequest{})
	return r.GetSource(), err
}

// setService replaces the declaration of a service.
func (f fileServer) setService(ctx context.Context, s catalog.Service) error {
	r := &iamv1.SetServiceRequest{Name: s.Name, ExpectedVersion: s.Version, Kinds: map[string]*iamv1.ServiceKind{}, Roles: map[string]*iamv1.ServiceRole{}}
	for id, k := range s.Kinds {
		r.Kinds[id] = &iamv1.ServiceKind{Plural: k.Plural, Parents: k.Parents, Actions: k.Actions}
	}
	for id, role := range s.Roles {
		r.Roles[id] = &iamv1.ServiceRole{Description: role.Description, Includes: role.Includes, Permissions: role.Permissions}
	}
	_, err := callMutation(ctx, f.Servers, "changing the service "+s.Name, newAdmin, iamv1.AdminServiceClient.SetService, r)
	return err
}
