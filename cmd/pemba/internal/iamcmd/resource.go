package iamcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newResourceCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("resource", "Register resources of your services",
		newResourceListCommand(env), newResourceRegisterCommand(env), newResourceUpdateCommand(env),
		newResourceUnregisterCommand(env))
}

func newResourceListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{parentArg, textArg("KIND")}, &cobra.Command{
		Use:     "list",
		Short:   "List the registered resources of a kind in a parent",
		Example: "  pemba iam resource list folder/acme/shop/production compute.instance",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		parent, err := parseResource(args[0])
		if err != nil {
			return err
		}
		return printRows(env.IO, "RESOURCE ACCOUNT", func(token string) ([]*iamv1.RegisteredResource, string, error) {
			r, err := newAdmin(s).ListResources(ctx, &iamv1.ListResourcesRequest{Parent: parent, Kind: args[1], PageSize: pageSize, PageToken: token})
			return r.GetResources(), r.GetNextPageToken(), err
		}, func(p *iamv1.RegisteredResource) []string {
			return []string{resourceText(p.GetResource()), p.GetServiceAccountId()}
		})
	})
}

func newResourceRegisterCommand(env *cli.Env) *cobra.Command {
	var parent, account, nodeAccount string
	cmd := authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{
		Use:   "register --parent PARENT",
		Short: "Register a resource of a service and its parent",
		Long: `Register a resource of a service with its parent. Then you can grant roles on it, and it
inherits the access bindings of its parents. Only registrars of the service that owns the
kind may do this ("pemba iam admin registrar add"), and operators, the owners of the first
organization. --service-account is the service account that the resource runs as: the caller must
have permission to use it, and it cannot be deleted while the resource uses it.
"pemba iam catalog kinds" shows which accounts a kind takes.`,
		Example: "  pemba iam resource register compute.instanceGroup/web --parent folder/acme/shop/production --service-account ci",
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

	parentArg.addFlag(cmd, &parent, "parent", "its %s, for example folder/acme/shop/production")
	accountArg.addFlag(cmd, &account, "service-account", "the service %s that it runs as")
	accountArg.addFlag(cmd, &nodeAccount, "node-service-account", "the service %s that the nodes of a cluster run as")
	return requireFlags(cmd, "parent")
}

func newResourceUpdateCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.UpdateResourceRequest{UpdateMask: &fieldmaskpb.FieldMask{}}
	var parent string
	var cmd *cobra.Command
	cmd = authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{
		Use:   "update",
		Short: "Change the service account that a resource runs as, or move it; its access bindings stay",
		Long: `Change the service account that a resource runs as, or move the resource and its descendants
to another folder of its organization. They keep their own access bindings, and inherit
those of the new folder instead of the old one. To move a resource, you must be allowed to
manage access in both folders, and none of them may run as a service account.`,
		Example: `  pemba iam resource update compute.instanceGroup/web --service-account ci
  pemba iam resource update compute.disk/d1 --parent folder/acme/shop/staging`,
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		if parent != "" {
			return moveResource(ctx, env.IO, s, resource, parent)
		}

		r.Resource = resource
		for flag, field := range map[string]string{"service-account": iam.FieldAccount, "node-service-account": iam.FieldNodeAccount} {
			if cmd.Flags().Changed(flag) {
				r.UpdateMask.Paths = append(r.UpdateMask.Paths, field)
			}
		}
		if len(r.UpdateMask.Paths) == 0 {
			return cli.UsageError(cmd, "nothing to change; use --service-account, --node-service-account or --parent")
		}

		reply, err := callMutation(ctx, s, "updating the resource", newAdmin, iamv1.AdminServiceClient.UpdateResource, r)
		return printChange(env.IO, reply, err)
	})

	accountArg.addFlag(cmd, &r.ServiceAccountId, "service-account", "the service %s that it runs as")
	accountArg.addFlag(cmd, &r.NodeServiceAccountId, "node-service-account", "the service %s that the nodes of a cluster run as")
	cli.AllowEmpty(cmd, "none", "service-account", "node-service-account")
	parentArg.addFlag(cmd, &parent, "parent", "its new %s, which must be a folder")
	cmd.MarkFlagsMutuallyExclusive("parent", "service-account")
	cmd.MarkFlagsMutuallyExclusive("parent", "node-service-account")
	return cmd
}

func moveResource(ctx context.Context, stdio *cli.IO, s *cli.Servers, resource *iamv1.Resource, parent string) error {
	folder, isFolder := strings.CutPrefix(parent, iam.FolderKind+"/")
	if !isFolder {
		return fmt.Errorf("--parent %q: a resource can move only to a folder, written folder/NAME", parent)
	}
	reply, err := callMutation(ctx, s, "moving the resource", newAdmin, iamv1.AdminServiceClient.MoveResource,
		&iamv1.MoveResourceRequest{Resource: resource, FolderId: folder})
	return printChange(stdio, reply, err)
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
