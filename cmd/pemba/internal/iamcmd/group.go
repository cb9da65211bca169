package iamcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newGroupCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("group", "Manage groups of users and service accounts",
		newGroupListCommand(env), newGroupCreateCommand(env), newGroupUpdateCommand(env), newGroupDeleteCommand(env),
		newGroupMembersCommand(env),
		newGroupMemberCommand(env, "add", "Add members to a group", ompb.MemberDelta_ADD),
		newGroupMemberCommand(env, "remove", "Remove members from a group", ompb.MemberDelta_REMOVE))
}

var newGroups = ompb.NewGroupServiceClient

func newGroupListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{organizationArg}, &cobra.Command{Use: "list", Short: "List the groups of an organization"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "ID NAME DESCRIPTION", func(token string) ([]*ompb.Group, string, error) {
				r, err := newGroups(s).List(ctx, &ompb.ListGroupsRequest{OrganizationId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetGroups(), r.GetNextPageToken(), err
			}, func(g *ompb.Group) []string { return []string{g.GetId(), g.GetName(), g.GetDescription()} })
		})
}

func newGroupCreateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	var organization string
	cmd := authenticatedCommand(env, arguments{textArg("NAME")}, &cobra.Command{
		Use:   "create --organization ORGANIZATION",
		Short: "Create a group; print its ID",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "creating the group", newGroups, ompb.GroupServiceClient.Create, &ompb.CreateGroupRequest{
			OrganizationId: organization,
			Name:           args[0],
			Description:    meta.description,
			Labels:         meta.labels,
		})
		return printCreated(env.IO, op, err, &ompb.Group{})
	})
	meta.add(cmd)
	organizationArg.addFlag(cmd, &organization, "organization", "its %s")
	return requireFlags(cmd, "organization")
}

func newGroupUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	cmd := authenticatedCommand(env, arguments{groupArg}, &cobra.Command{Use: "update", Short: "Update a group"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			mask, err := meta.mask()
			if err != nil {
				return err
			}
			op, err := callOperation(ctx, s, "updating the group", newGroups, ompb.GroupServiceClient.Update, &ompb.UpdateGroupRequest{
				GroupId:     args[0],
				UpdateMask:  mask,
				Name:        meta.name,
				Description: meta.description,
				Labels:      meta.labels,
			})
			return printOperation(env.IO, op, err)
		})
	meta.addUpdate(cmd)
	return cmd
}

func newGroupDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{groupArg}, &cobra.Command{Use: "delete", Short: "Delete a group and its access bindings"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			op, err := callOperation(ctx, s, "deleting the group", newGroups, ompb.GroupServiceClient.Delete, &ompb.DeleteGroupRequest{GroupId: args[0]})
			return printOperation(env.IO, op, err)
		})
}

func newGroupMembersCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{groupArg}, &cobra.Command{Use: "members", Short: "Print the members of a group, one per line"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "", func(token string) ([]*ompb.GroupMember, string, error) {
				r, err := newGroups(s).ListMembers(ctx, &ompb.ListGroupMembersRequest{GroupId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetMembers(), r.GetNextPageToken(), err
			}, func(m *ompb.GroupMember) []string { return []string{m.GetSubjectType() + ":" + m.GetSubjectId()} })
		})
}

// newGroupMemberCommand returns "group add" or "group remove".
func newGroupMemberCommand(env *cli.Env, verb, short string, action ompb.MemberDelta_MemberAction) *cobra.Command {
	return authenticatedCommand(env, arguments{groupArg, subjectArg.repeated()}, &cobra.Command{
		Use:     verb,
		Short:   short,
		Long:    short + ". Members are users and service accounts of the group's organization, written TYPE:NAME, TYPE:ID or ID. The change is atomic.",
		Example: "  pemba iam group " + verb + " acme/developers userAccount:ann@example.com",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		r := &ompb.UpdateGroupMembersRequest{GroupId: args[0]}
		var inputs []cli.Input
		for _, text := range args[1:] {
			id, err := memberID(text)
			if err != nil {
				return err
			}
			inputs = append(inputs, cli.Input{Text: text})
			r.MemberDeltas = append(r.MemberDeltas, &ompb.MemberDelta{Action: action, SubjectId: id})
		}
		op, err := callOperation(ctx, s, "changing the members", newGroups, ompb.GroupServiceClient.UpdateMembers, r)
		return printOperation(env.IO, op, cli.WithInputs(err, inputs))
	})
}

// memberID extracts the ID from a member given as ID or TYPE:ID. Yandex Cloud's API identifies members by ID
// alone.
func memberID(text string) (string, error) {
	kind, id, ok := strings.Cut(text, ":")
	switch {
	case !ok:
		return text, nil
	case kind == "group" || kind == "system":
		return "", fmt.Errorf("%q: only users and service accounts can be members of a group; grant the roles to each group instead", text)
	}
	_, err := parseSubjectID(text)
	return id, err
}
