package iamcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	awspb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	operationpb "github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	rmpb "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newOperationCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("operation", "List and cancel operations, which track changes to resources",
		newOperationListCommand(env), newOperationCancelCommand(env))
}

func newOperationListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{
		Use:   "list",
		Short: "List the operations on a resource, newest first",
		Long: `List the operations of the last 14 days on an organization, cloud, folder, service
account, key or group, newest first.`,
		Example: "  pemba iam operation list folder/acme/shop/production",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		page, ok := operationPages[resource.GetKind()]
		if !ok {
			return fmt.Errorf("operations can be listed for organizations, clouds, folders, accounts, keys and groups, not for %s", resourceText(resource))
		}
		return printRows(env.IO, "ID CREATED WHAT STATE", func(token string) ([]*operationpb.Operation, string, error) {
			return page(ctx, s, resource.GetId(), token)
		}, func(op *operationpb.Operation) []any {
			return []any{op.GetId(), timeText(op.GetCreatedAt()), op.GetDescription(), statusCell(operationState(op), "done")}
		})
	})
}

// operationPages holds a function for each resource kind. The function fetches one page of a resource's
// operations.
var operationPages = map[string]func(ctx context.Context, s *cli.Servers, id, token string) ([]*operationpb.Operation, string, error){
	iam.OrganizationKind: func(ctx context.Context, s *cli.Servers, id, token string) ([]*operationpb.Operation, string, error) {
		r, err := newOrganizations(s).ListOperations(ctx, &ompb.ListOrganizationOperationsRequest{OrganizationId: id, PageSize: pageSize, PageToken: token})
		return r.GetOperations(), r.GetNextPageToken(), err
	},
	iam.CloudKind: func(ctx context.Context, s *cli.Servers, id, token string) ([]*operationpb.Operation, string, error) {
		r, err := newClouds(s).ListOperations(ctx, &rmpb.ListCloudOperationsRequest{CloudId: id, PageSize: pageSize, PageToken: token})
		return r.GetOperations(), r.GetNextPageToken(), err
	},
	iam.FolderKind: func(ctx context.Context, s *cli.Servers, id, token string) ([]*operationpb.Operation, string, error) {
		r, err := newFolders(s).ListOperations(ctx, &rmpb.ListFolderOperationsRequest{FolderId: id, PageSize: pageSize, PageToken: token})
		return r.GetOperations(), r.GetNextPageToken(), err
	},
	iam.ServiceAccountKind: func(ctx context.Context, s *cli.Servers, id, token string) ([]*operationpb.Operation, string, error) {
		r, err := newAccounts(s).ListOperations(ctx, &iampb.ListServiceAccountOperationsRequest{ServiceAccountId: id, PageSize: pageSize, PageToken: token})
		return r.GetOperations(), r.GetNextPageToken(), err
	},
	iam.KeyKind: func(ctx context.Context, s *cli.Servers, id, token string) ([]*operationpb.Operation, string, error) {
		r, err := newKeys(s).ListOperations(ctx, &iampb.ListKeyOperationsRequest{KeyId: id, PageSize: pageSize, PageToken: token})
		return r.GetOperations(), r.GetNextPageToken(), err
	},
	iam.APIKeyKind: func(ctx context.Context, s *cli.Servers, id, token string) ([]*operationpb.Operation, string, error) {
		r, err := newAPIKeys(s).ListOperations(ctx, &iampb.ListApiKeyOperationsRequest{ApiKeyId: id, PageSize: pageSize, PageToken: token})
		return r.GetOperations(), r.GetNextPageToken(), err
	},
	iam.AccessKeyKind: func(ctx context.Context, s *cli.Servers, id, token string) ([]*operationpb.Operation, string, error) {
		r, err := newAccessKeys(s).ListOperations(ctx, &awspb.ListAccessKeyOperationsRequest{AccessKeyId: id, PageSize: pageSize, PageToken: token})
		return r.GetOperations(), r.GetNextPageToken(), err
	},
	iam.GroupKind: func(ctx context.Context, s *cli.Servers, id, token string) ([]*operationpb.Operation, string, error) {
		r, err := newGroups(s).ListOperations(ctx, &ompb.ListGroupOperationsRequest{GroupId: id, PageSize: pageSize, PageToken: token})
		return r.GetOperations(), r.GetNextPageToken(), err
	},
}

// operationState describes whether an operation has failed, is done, or is still in progress.
func operationState(op *operationpb.Operation) string {
	switch {
	case op.GetError() != nil:
		return "failed: " + op.GetError().GetMessage()
	case op.GetDone():
		return "done"
	}
	return "in progress" + dueText(op)
}

// dueText returns ", starts at TIME" for a deletion that is scheduled for later, and "" for any other
// operation.
func dueText(op *operationpb.Operation) string {
	metadata, err := op.GetMetadata().UnmarshalNew()
	if err != nil {
		return ""
	}
	var due *timestamppb.Timestamp
	switch m := metadata.(type) {
	case *iamv1.DeleteOrganizationMetadata:
		due = m.GetDeleteTime()
	case *rmpb.DeleteCloudMetadata:
		due = m.GetDeleteAfter()
	case *rmpb.DeleteFolderMetadata:
		due = m.GetDeleteAfter()
	}
	if due == nil || !due.AsTime().After(op.GetCreatedAt().AsTime()) {
		return ""
	}
	return ", starts at " + timeText(due)
}

func newOperationCancelCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{Use: "cancel", Short: "Cancel a scheduled deletion"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			op, err := callMutation(ctx, s, "the cancellation", operationpb.NewOperationServiceClient, operationpb.OperationServiceClient.Cancel,
				&operationpb.CancelOperationRequest{OperationId: args[0]})
			// Do not use callOperation here. It treats a canceled operation as failed, so it would report a
			// successful cancellation as an error.
			return printChange(env.IO, op, err)
		})
}
