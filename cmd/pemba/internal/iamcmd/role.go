package iamcmd

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newRoleCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("role", "Manage roles: predefined roles of the catalog, and custom roles",
		newRoleListCommand(env), newRoleCreateCommand(env), newRoleUpdateCommand(env), newRoleDeleteCommand(env))
}

func newRoleListCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.ListRolesRequest{PageSize: pageSize}
	cmd := authenticatedCommand(env, arguments{organizationArg.optional()}, &cobra.Command{
		Use:   "list",
		Short: "List the custom roles of an organization, or all roles",
		Long: `List the custom roles of an organization. Without ORGANIZATION, list the predefined roles and
the custom roles of your organizations. "pemba iam get role/NAME" prints the permissions of one.`,
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		r.OrganizationId = optionalArg(args)
		return printRows(env.IO, "ID NAME DESCRIPTION", func(token string) ([]*iamv1.Role, string, error) {
			r.PageToken = token
			reply, err := newAdmin(s).ListRoles(ctx, r)
			return reply.GetRoles(), reply.GetNextPageToken(), err
		}, func(m *iamv1.Role) []string { return []string{m.GetId(), m.GetName(), m.GetDescription()} })
	})
	cmd.Flags().BoolVar(&r.PredefinedOnly, "predefined", false, "only predefined roles")
	return cmd
}

func newRoleCreateCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.CreateRoleRequest{}
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use:   "create --organization ORGANIZATION --permissions P,...",
		Short: "Create a custom role; print its ID",
		Long: `Create a custom role in an organization. The caller must have all its permissions on the
organization.`,
		Example: "  pemba iam role create deployer --organization acme --permissions compute.instances.update,compute.instances.restart",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		r.Name = args[0]
		reply, err := callMutation(ctx, s, "creating the role", newAdmin, iamv1.AdminServiceClient.CreateRole, r)
		if err != nil {
			return err
		}
		return printCreatedID(env.IO, reply.GetRole(), reply.GetRole().GetId())
	})
	organizationArg.addFlag(cmd, &r.OrganizationId, "organization", "its %s")
	addDescriptionFlag(cmd, &r.Description)
	cmd.Flags().StringSliceVar(&r.Permissions, "permissions", nil, "`PERMISSION,...` of the role")
	return requireFlags(cmd, "organization", "permissions")
}

func newRoleUpdateCommand(env *cli.Env) *cobra.Command {
	r := &iamv1.UpdateRoleRequest{UpdateMask: &fieldmaskpb.FieldMask{}}
	var cmd *cobra.Command
	cmd = authenticatedCommand(env, arguments{roleArg}, &cobra.Command{Use: "update", Short: "Change a custom role"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			r.RoleId = args[0]
			for _, name := range []string{"name", "description", "permissions"} {
				if cmd.Flags().Changed(name) {
					r.UpdateMask.Paths = append(r.UpdateMask.Paths, name)
				}
			}
			if len(r.UpdateMask.Paths) == 0 {
				return cli.UsageError(cmd, "nothing to change; use at least one flag")
			}
			reply, err := callMutation(ctx, s, "updating the role", newAdmin, iamv1.AdminServiceClient.UpdateRole, r)
			return printChange(env.IO, reply, err)
		})
	cmd.Flags().StringVar(&r.Name, "name", "", "new name")
	addDescriptionFlag(cmd, &r.Description)
	cmd.Flags().StringSliceVar(&r.Permissions, "permissions", nil, "`PERMISSION,...` of the role; they replace the existing ones")
	return cmd
}

func newRoleDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{roleArg}, &cobra.Command{Use: "delete", Short: "Delete a custom role that has no access bindings"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			reply, err := callMutation(ctx, s, "deleting the role", newAdmin, iamv1.AdminServiceClient.DeleteRole, &iamv1.DeleteRoleRequest{RoleId: args[0]})
			return printChange(env.IO, reply, err)
		})
}
