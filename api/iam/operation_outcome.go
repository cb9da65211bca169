package iam

import (
	"strings"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/access"
	datasphere "github.com/yandex-cloud/go-genproto/yandex/cloud/datasphere/v2"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	workloadv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	oidcv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	samlv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// An outcome holds the metadata and the response of an operation. Their message types are declared
// in the .proto file of the method that started the operation.
type outcome struct {
	// metadata is nil if the outcomes map has no entry for the operation's kind.
	metadata *anypb.Any
	// response is sent only when the operation is done.
	response proto.Message
}

// An outcomeFunc builds the metadata and response messages of an operation.
type outcomeFunc func(op *core.Operation) (metadata, response proto.Message)

// outcomes maps each kind of operation to the function that builds its messages. It covers all operations of
// Yandex Cloud's API, and AdminService's asynchronous operations.
var outcomes = map[string]outcomeFunc{
	"DeleteOrganization": func(op *core.Operation) (proto.Message, proto.Message) {
		return &pb.DeleteOrganizationMetadata{OrganizationId: op.Resource.ID, DeleteTime: protoTime(op.DeleteAfter)}, &emptypb.Empty{}
	},
	"CreateServiceAccount": func(op *core.Operation) (proto.Message, proto.Message) {
		return &iamv1.CreateServiceAccountMetadata{ServiceAccountId: op.Resource.ID}, protoAccount(op.Account)
	},
	"UpdateServiceAccount": func(op *core.Operation) (proto.Message, proto.Message) {
		return &iamv1.UpdateServiceAccountMetadata{ServiceAccountId: op.Resource.ID}, protoAccount(op.Account)
	},
	"DeleteServiceAccount": func(op *core.Operation) (proto.Message, proto.Message) {
		return &iamv1.DeleteServiceAccountMetadata{ServiceAccountId: op.Resource.ID}, &emptypb.Empty{}
	},
	"SuspendServiceAccount": func(op *core.Operation) (proto.Message, proto.Message) {
		return &iamv1.SuspendServiceAccountMetadata{ServiceAccountId: op.Resource.ID}, &iamv1.SuspendServiceAccountResponse{}
	},
	"ReactivateServiceAccount": func(op *core.Operation) (proto.Message, proto.Message) {
		return &iamv1.ReactivateServiceAccountMetadata{ServiceAccountId: op.Resource.ID}, &iamv1.ReactivateServiceAccountResponse{}
	},
	"UpdateKey": func(op *core.Operation) (proto.Message, proto.Message) {
		return &iamv1.UpdateKeyMetadata{KeyId: op.Resource.ID}, protoKey(op.Key)
	},
	"DeleteKey": func(op *core.Operation) (proto.Message, proto.Message) {
		return &iamv1.DeleteKeyMetadata{KeyId: op.Resource.ID}, &emptypb.Empty{}
	},
	"UpdateApiKey": func(op *core.Operation) (proto.Message, proto.Message) {
		return &iamv1.UpdateApiKeyMetadata{ApiKeyId: op.Resource.ID}, protoAPIKey(op.APIKey)
	},
	"DeleteApiKey": func(op *core.Operation) (proto.Message, proto.Message) {
		return &iamv1.DeleteApiKeyMetadata{ApiKeyId: op.Resource.ID}, &emptypb.Empty{}
	},
	"UpdateAccessKey": func(op *core.Operation) (proto.Message, proto.Message) {
		return &awscompatibility.UpdateAccessKeyMetadata{AccessKeyId: op.Resource.ID}, protoAccessKey(op.AccessKey)
	},
	"DeleteAccessKey": func(op *core.Operation) (proto.Message, proto.Message) {
		return &awscompatibility.DeleteAccessKeyMetadata{AccessKeyId: op.Resource.ID}, &emptypb.Empty{}
	},
	"CreateCloud": func(op *core.Operation) (proto.Message, proto.Message) {
		return &resv1.CreateCloudMetadata{CloudId: op.Resource.ID}, protoCloud(op.Cloud)
	},
	"UpdateCloud": func(op *core.Operation) (proto.Message, proto.Message) {
		return &resv1.UpdateCloudMetadata{CloudId: op.Resource.ID}, protoCloud(op.Cloud)
	},
	"DeleteCloud": func(op *core.Operation) (proto.Message, proto.Message) {
		return &resv1.DeleteCloudMetadata{CloudId: op.Resource.ID, DeleteAfter: protoTime(op.DeleteAfter), CancelledAt: canceledAt(op)}, &emptypb.Empty{}
	},
	"CreateFolder": func(op *core.Operation) (proto.Message, proto.Message) {
		return &resv1.CreateFolderMetadata{FolderId: op.Resource.ID}, protoFolder(op.Folder)
	},
	"UpdateFolder": func(op *core.Operation) (proto.Message, proto.Message) {
		return &resv1.UpdateFolderMetadata{FolderId: op.Resource.ID}, protoFolder(op.Folder)
	},
	"DeleteFolder": func(op *core.Operation) (proto.Message, proto.Message) {
		return &resv1.DeleteFolderMetadata{FolderId: op.Resource.ID, DeleteAfter: protoTime(op.DeleteAfter), CancelledAt: canceledAt(op)}, &emptypb.Empty{}
	},
	"UpdateOrganization": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.UpdateOrganizationMetadata{OrganizationId: op.Resource.ID}, protoOrganization(op.Organization)
	},
	"CreateGroup": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.CreateGroupMetadata{GroupId: op.Resource.ID}, protoGroup(op.Group)
	},
	"UpdateGroup": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.UpdateGroupMetadata{GroupId: op.Resource.ID}, protoGroup(op.Group)
	},
	"DeleteGroup": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.DeleteGroupMetadata{GroupId: op.Resource.ID}, &emptypb.Empty{}
	},
	"UpdateGroupMembers": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.UpdateGroupMembersMetadata{GroupId: op.Resource.ID}, &emptypb.Empty{}
	},
	"CreateGroupMapping": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.CreateGroupMappingMetadata{FederationId: op.Resource.ID}, protoGroupMapping(op.GroupMapping)
	},
	"UpdateGroupMapping": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.UpdateGroupMappingMetadata{FederationId: op.Resource.ID}, protoGroupMapping(op.GroupMapping)
	},
	"DeleteGroupMapping": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.DeleteGroupMappingMetadata{FederationId: op.Resource.ID}, &emptypb.Empty{}
	},
	"UpdateGroupMappingItems": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.UpdateGroupMappingItemsMetadata{FederationId: op.Resource.ID},
			&orgv1.UpdateGroupMappingItemsResponse{GroupMappingItemDeltas: mapSlice(op.MappingDeltas, protoMappingDelta)}
	},
	"DeleteMembership": func(op *core.Operation) (proto.Message, proto.Message) {
		return &orgv1.DeleteMembershipMetadata{OrganizationId: op.Resource.ID, SubjectId: op.User.ID},
			&orgv1.DeleteMembershipResponse{OrganizationId: op.Resource.ID, SubjectId: op.User.ID}
	},
	"CreateWorkloadFederation": func(op *core.Operation) (proto.Message, proto.Message) {
		return &oidcv1.CreateFederationMetadata{FederationId: op.Resource.ID}, protoWorkloadFederation(op.WorkloadFederation)
	},
	"UpdateWorkloadFederation": func(op *core.Operation) (proto.Message, proto.Message) {
		return &oidcv1.UpdateFederationMetadata{FederationId: op.Resource.ID}, protoWorkloadFederation(op.WorkloadFederation)
	},
	"DeleteWorkloadFederation": func(op *core.Operation) (proto.Message, proto.Message) {
		return &oidcv1.DeleteFederationMetadata{FederationId: op.Resource.ID}, &emptypb.Empty{}
	},
	"CreateFederatedCredential": func(op *core.Operation) (proto.Message, proto.Message) {
		return &workloadv1.CreateFederatedCredentialMetadata{FederatedCredentialId: op.Resource.ID}, protoFederatedCredential(op.FederatedCredential)
	},
	"DeleteFederatedCredential": func(op *core.Operation) (proto.Message, proto.Message) {
		return &workloadv1.DeleteFederatedCredentialMetadata{FederatedCredentialId: op.Resource.ID}, &emptypb.Empty{}
	},
	"CreateFederation": func(op *core.Operation) (proto.Message, proto.Message) {
		return &samlv1.CreateFederationMetadata{FederationId: op.Resource.ID}, protoFederation(op.Federation)
	},
	"UpdateFederation": func(op *core.Operation) (proto.Message, proto.Message) {
		return &samlv1.UpdateFederationMetadata{FederationId: op.Resource.ID}, protoFederation(op.Federation)
	},
	"DeleteFederation": func(op *core.Operation) (proto.Message, proto.Message) {
		return &samlv1.DeleteFederationMetadata{FederationId: op.Resource.ID}, &emptypb.Empty{}
	},
	"AddFederatedUserAccounts": func(op *core.Operation) (proto.Message, proto.Message) {
		return &samlv1.AddFederatedUserAccountsMetadata{FederationId: op.Resource.ID},
			&samlv1.AddFederatedUserAccountsResponse{UserAccounts: mapSlice(op.Users, orgUser)}
	},
	"DeleteFederatedUserAccounts": func(op *core.Operation) (proto.Message, proto.Message) {
		return &samlv1.DeleteFederatedUserAccountsMetadata{FederationId: op.Resource.ID},
			&samlv1.DeleteFederatedUserAccountsResponse{DeletedSubjects: op.SubjectIDs, NonExistingSubjects: op.MissingIDs}
	},
	"SuspendFederatedUserAccounts": func(op *core.Operation) (proto.Message, proto.Message) {
		return &samlv1.SuspendFederatedUserAccountsMetadata{FederationId: op.Resource.ID, SubjectIds: op.SubjectIDs, Reason: op.Reason},
			&samlv1.SuspendFederatedUserAccountsResponse{SubjectIds: op.SubjectIDs}
	},
	"ReactivateFederatedUserAccounts": func(op *core.Operation) (proto.Message, proto.Message) {
		return &samlv1.ReactivateFederatedUserAccountsMetadata{FederationId: op.Resource.ID, SubjectIds: op.SubjectIDs},
			&samlv1.ReactivateFederatedUserAccountsResponse{SubjectIds: op.SubjectIDs}
	},
	"RevokeRefreshToken": func(op *core.Operation) (proto.Message, proto.Message) {
		// The operation has exactly one subject.
		return &iamv1.RevokeRefreshTokenMetadata{SubjectId: strings.Join(op.SubjectIDs, ""), RefreshTokenIds: op.LoginIDs},
			&iamv1.RevokeRefreshTokenResponse{RefreshTokenIds: op.LoginIDs}
	},
	setBindings: func(op *core.Operation) (proto.Message, proto.Message) {
		return bindingsMetadata(op, &access.SetAccessBindingsMetadata{ResourceId: op.Resource.ID}), bindingsResponse(op)
	},
	updateBindings: func(op *core.Operation) (proto.Message, proto.Message) {
		return bindingsMetadata(op, &access.UpdateAccessBindingsMetadata{ResourceId: op.Resource.ID}), bindingsResponse(op)
	},
}

// canceledAt returns the time at which op was canceled, or nil if it was not canceled. The operation
// does not record who canceled it, but the audit trail does.
func canceledAt(op *core.Operation) *timestamppb.Timestamp {
	if !op.Canceled {
		return nil
	}
	return protoTime(op.ModifiedAt)
}

// These are the names of the methods that change access bindings. The names also serve as operation kinds.
const (
	setBindings    = "SetAccessBindings"
	updateBindings = "UpdateAccessBindings"
)

// outcomeOf builds the metadata and the response of op.
func outcomeOf(op *core.Operation) outcome {
	describe, ok := outcomes[op.Kind]
	if !ok {
		// The operations of AdminService have no metadata and an empty response.
		return outcome{response: &emptypb.Empty{}}
	}
	metadata, response := describe(op)
	packed, err := anypb.New(metadata)
	if err != nil {
		// This cannot happen, because the metadata holds only IDs and times.
		packed = nil
	}
	return outcome{metadata: packed, response: response}
}

// bindingsFormats maps a resource kind to the message format of its binding operations. A kind that is not in
// the map uses deltasResponse, the zero value.
var bindingsFormats = func() map[string]bindingsFormat {
	formats := map[string]bindingsFormat{core.OrganizationKind: emptyResponse}
	for _, k := range bindingOnlyKinds {
		formats[k.kind] = k.format
	}
	return formats
}()

// bindingsResponse returns the response of an operation that changes access bindings.
func bindingsResponse(op *core.Operation) proto.Message {
	if bindingsFormats[op.Resource.Kind] != deltasResponse {
		return &emptypb.Empty{}
	}
	return &access.AccessBindingsOperationResult{EffectiveDeltas: mapSlice(op.Deltas, protoDelta)}
}

// bindingsMetadata returns the metadata of an operation that changes access bindings. It normally returns the
// given message, but DataSphere communities and projects have their own message types.
func bindingsMetadata(op *core.Operation, usual proto.Message) proto.Message {
	id := op.Resource.ID
	sets := op.Kind == setBindings
	switch format := bindingsFormats[op.Resource.Kind]; {
	case format == communityResponse && sets:
		return &datasphere.SetCommunityAccessBindingsMetadata{CommunityId: id}
	case format == communityResponse:
		return &datasphere.UpdateCommunityAccessBindingsMetadata{CommunityId: id}
	case format == projectResponse && sets:
		return &datasphere.SetProjectAccessBindingsMetadata{ProjectId: id}
	case format == projectResponse:
		return &datasphere.UpdateProjectAccessBindingsMetadata{ProjectId: id}
	}
	return usual
}
