package iamcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	operationpb "github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/proto/apierr"
)

var newGroupMappings = ompb.NewGroupMappingServiceClient

func newGroupMappingCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("group-mapping", "Map identity provider groups to IAM groups for a federation's users",
		newGroupMappingListCommand(env),
		newGroupMappingItemCommand(env, "add", "Map identity provider groups to a group, effective at each user's next sign-in", ompb.GroupMappingItemDelta_ADD),
		newGroupMappingItemCommand(env, "remove", "Stop mapping identity provider groups to a group, and remove their members",
			ompb.GroupMappingItemDelta_REMOVE))
}

// groupMappingOf returns the group mapping of a federation, or nil if it has none.
func groupMappingOf(ctx context.Context, s *cli.Servers, federation string) (*ompb.GroupMapping, error) {
	r, err := newGroupMappings(s).Get(ctx, &ompb.GetGroupMappingRequest{FederationId: federation})
	if failover.Reason(err) == apierr.GroupMappingNotFound {
		return nil, nil
	}
	return r.GetGroupMapping(), err
}

// groupMappingItems returns a function that fetches one page of a federation's mapped groups. A
// federation without a mapping has an empty list.
func groupMappingItems(ctx context.Context, s *cli.Servers, federation string) func(token string) ([]*ompb.GroupMappingItem, string, error) {
	return func(token string) ([]*ompb.GroupMappingItem, string, error) {
		r, err := newGroupMappings(s).ListItems(ctx, &ompb.ListGroupMappingItemsRequest{FederationId: federation, PageSize: pageSize, PageToken: token})
		if failover.Reason(err) == apierr.GroupMappingNotFound {
			return nil, "", nil
		}
		return r.GetGroupMappingItems(), r.GetNextPageToken(), err
	}
}

func createGroupMapping(ctx context.Context, s *cli.Servers, federation string, enabled bool) error {
	_, err := callOperation(ctx, s, "creating the group mapping", newGroupMappings, ompb.GroupMappingServiceClient.Create,
		&ompb.CreateGroupMappingRequest{FederationId: federation, Enabled: enabled})
	return err
}

func enableGroupMapping(ctx context.Context, s *cli.Servers, federation string, enabled bool) (*operationpb.Operation, error) {
	return callOperation(ctx, s, "updating the group mapping", newGroupMappings, ompb.GroupMappingServiceClient.Update,
		&ompb.UpdateGroupMappingRequest{FederationId: federation, Enabled: enabled})
}

func updateGroupMappingItems(ctx context.Context, s *cli.Servers, federation string, deltas []*ompb.GroupMappingItemDelta) (*operationpb.Operation, error) {
	return callOperation(ctx, s, "changing the group mapping", newGroupMappings, ompb.GroupMappingServiceClient.UpdateItems,
		&ompb.UpdateGroupMappingItemsRequest{FederationId: federation, GroupMappingItemDeltas: deltas})
}

func warnIfDisabled(stdio *cli.IO, m *ompb.GroupMapping) {
	if m != nil && !m.GetEnabled() {
		fmt.Fprintln(stdio.Err, `The mapping is disabled; to enable it, use "pemba iam apply" with group_mapping_disabled: false`)
	}
}

func newGroupMappingListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{federationArg}, &cobra.Command{Use: "list", Short: "List the mapped groups of a federation"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			m, err := groupMappingOf(ctx, s, args[0])
			if err != nil {
				return err
			}
			warnIfDisabled(env.IO, m)
			return printRows(env.IO, "GROUP EXTERNAL", groupMappingItems(ctx, s, args[0]), func(item *ompb.GroupMappingItem) []string {
				return []string{item.GetInternalGroupId(), item.GetExternalGroupId()}
			})
		})
}

func newGroupMappingItemCommand(env *cli.Env, verb, short string, action ompb.GroupMappingItemDelta_Action) *cobra.Command {
	return authenticatedCommand(env, arguments{federationArg, groupArg, textArg("EXTERNAL").repeated()}, &cobra.Command{
		Use:     verb,
		Short:   short,
		Long:    short + ".\nEXTERNAL is a value of the groups claim. Members added manually are kept.",
		Example: "  pemba iam group-mapping " + verb + " acme/staff acme/developers engineering",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		m, err := groupMappingOf(ctx, s, args[0])
		if err != nil {
			return err
		}
		if m == nil && action == ompb.GroupMappingItemDelta_ADD {
			if err := createGroupMapping(ctx, s, args[0], true); err != nil {
				return err
			}
		}
		warnIfDisabled(env.IO, m)
		var deltas []*ompb.GroupMappingItemDelta
		for _, external := range args[2:] {
			deltas = append(deltas, &ompb.GroupMappingItemDelta{Action: action, Item: &ompb.GroupMappingItem{InternalGroupId: args[1], ExternalGroupId: external}})
		}
		op, err := updateGroupMappingItems(ctx, s, args[0], deltas)
		return printOperation(env.IO, op, err)
	})
}
