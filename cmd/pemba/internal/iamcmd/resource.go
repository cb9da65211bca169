package iamcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newResourceCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("resource", "Register resources of your services",
		newResourceListCommand(env), newResourceGetCommand(env), newResourceRegisterCommand(env), newResourceUpdateCommand(env),
		newResourceMoveCommand(env), newResourceUnregisterCommand(env))
}

func newResourceListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{parentArg, textArg("KIND")}, &cobra.Command{
		Use: "list", Short: "List the registered resources of a kind in a parent",
		Example: "  pemba iam resource list folder/acme/shop/production compute.instance",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		parent, err := parseResource(args[0])
		if err != nil {
			return err
		}
		return printRows(env.IO, "RESOURCE ACCOUNT", func(token string) ([]*iamv1.PlacedResource, string, error) {
			r, err := newAdmin(s).ListResources(ctx, &iamv1.ListResourcesRequest{Parent: parent, Kind: args[1], PageSize: pageSize, PageToken: token})
			return r.GetResources(), r.GetNextPageToken(), err
		}, func(p *iamv1.PlacedResource) []string {
			return []string{resourceText(p.GetResource()), p.GetServiceAccountId()}
		})
	})
}

func newResourceGetCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{
		Use:   "get",
		Short: "Print the parent and the service account of a registered resource",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		r, err := newAdmin(s).GetResource(ctx, &iamv1.GetResourceRequest{Resource: resource})
		if err != nil {
			return err
		}
		p := r.GetResource()
		return printFields(env.IO, p, "resource", resourceText(p.GetResource()), "in", resourceText(p.GetParent()),
			"account", p.GetServiceAccountId(), "node_account", p.GetNodeServiceAccountId())
	})
}

func newResourceRegisterCommand(env *cli.Env) *cobra.Command {
	var parent, account, nodeAccount string
	cmd := authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{
		Use: "register --in PARENT", Short: "Register a resource of a service and its parent",
		Long: `Register a resource of a service with its parent. Then you can grant roles on it, and it
inherits the access bindings of its parents. Only registrars of the service that owns the
kind may do this ("pemba iam registrar add"), and operators, the owners of the first
organization. --account is the service account that the resource runs as: the caller must
have permission to use it, and it cannot be deleted while the resource uses it.
"pemba iam kinds" shows which accounts a kind takes.`,
		Example: "  pemba iam resource register compute.instanceGroup/web --in folder/acme/shop/production --account ci",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		parentResource, err := parseResource(parent)
		if err != nil {
			return err
		}
		reply, err := callMutation(ctx, s, "registering the resource", newAdmin, iamv1.AdminServiceClient.RegisterResource,
			&iamv1.RegisterResourceRequest{Resource: resource, Parent: parentResource, ServiceAccountId: account, NodeServiceAccountId: nodeAccount})
		return printChange(env.IO, reply, err)
	})
	resourceArg.addFlag(cmd, &parent, "in", "parent %s, for example folder/acme/shop/production")
	accountArg.addFlag(cmd, &account, "account", "the service %s that it runs as")
	accountArg.addFlag(cmd, &nodeAccount, "node-account", "the service %s that the nodes of a cluster run as")
	return requireFlags(cmd, "in")
}

func newResourceUpdateCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.UpdateResourceRequest{}
	var cmd *cobra.Command
	cmd = authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{
		Use: "update", Short: "Change the service account that a resource runs as; its access bindings stay",
		Example: "  pemba iam resource update compute.instanceGroup/web --account ci",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		r.Resource = resource
		for flag, field := range map[string]string{"account": iam.FieldAccount, "node-account": iam.FieldNodeAccount} {
			if cmd.Flags().Changed(flag) {
				r.Fields = append(r.Fields, field)
			}
		}
		if len(r.Fields) == 0 {
			return cli.UsageError(cmd, "nothing to change; use --account or --node-account")
		}
		reply, err := callMutation(ctx, s, "updating the resource", newAdmin, iamv1.AdminServiceClient.UpdateResource, r)
		return printChange(env.IO, reply, err)
	})
	accountArg.addFlag(cmd, &r.ServiceAccountId, "account", "the service %s that it runs as")
	accountArg.addFlag(cmd, &r.NodeServiceAccountId, "node-account", "the service %s that the nodes of a cluster run as")
	cli.AllowEmpty(cmd, "none", "account", "node-account")
	return cmd
}

func newResourceMoveCommand(env *cli.Env) *cobra.Command {
	var folder string
	cmd := authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{
		Use: "move --to FOLDER", Short: "Move a resource to another folder, with its access bindings",
		Long: `Move a registered resource and its descendants to another folder of its organization. They
keep their own access bindings, and inherit those of the new folder instead of the old one.
The caller must be a registrar of the service or an operator, and must be allowed to manage
access in both folders. A resource cannot be moved while it or a descendant runs as a
service account.`,
		Example: "  pemba iam resource move compute.disk/d1 --to acme/shop/staging",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		reply, err := callMutation(ctx, s, "moving the resource", newAdmin, iamv1.AdminServiceClient.MoveResource,
			&iamv1.MoveResourceRequest{Resource: resource, FolderId: folder})
		return printChange(env.IO, reply, err)
	})
	folderArg.addFlag(cmd, &folder, "to", "the new %s")
	return requireFlags(cmd, "to")
}

func newResourceUnregisterCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{Use: "unregister", Short: "Remove a resource and the access bindings on it"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			resource, err := parseResource(args[0])
			if err != nil {
				return err
			}
			reply, err := callMutation(ctx, s, "unregistering the resource", newAdmin, iamv1.AdminServiceClient.UnregisterResource,
				&iamv1.UnregisterResourceRequest{Resource: resource})
			return printChange(env.IO, reply, err)
		})
}

func newKindsCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, nil, &cobra.Command{Use: "kinds", Short: "List the kinds of resources"},
		func(ctx context.Context, s *cli.Servers, _ []string) error {
			return printRows(env.IO, "KIND PERMISSIONS IN ACCOUNTS", func(string) ([]*iamv1.Kind, string, error) {
				r, err := newAdmin(s).ListKinds(ctx, &iamv1.ListKindsRequest{})
				return r.GetKinds(), "", err
			}, func(k *iamv1.Kind) []string {
				return []string{k.GetId(), k.GetPermissionPrefix() + ".*", strings.Join(k.GetParentKinds(), ","), accountsText(k)}
			})
		})
}

// accountsText lists the flags for the service accounts that a kind of resource takes. Optional flags
// are in brackets.
func accountsText(k *iamv1.Kind) string {
	var flags []string
	for _, f := range []struct {
		name string
		use  iamv1.AccountUse
	}{{"--account", k.GetServiceAccount()}, {"--node-account", k.GetNodeServiceAccount()}} {
		switch f.use {
		case iamv1.AccountUse_ACCOUNT_USE_OPTIONAL:
			flags = append(flags, "["+f.name+"]")
		case iamv1.AccountUse_ACCOUNT_USE_REQUIRED:
			flags = append(flags, f.name)
		}
	}
	return strings.Join(flags, " ")
}
