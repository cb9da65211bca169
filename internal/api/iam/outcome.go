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

	core "github.com/pemba-authz/pemba/internal/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// An outcome is the metadata and the response of an operation, as declared in the .proto file of
// the method that made it.
type outcome struct {
	metadata *anypb.Any    // nil = the vendor's API has no such method
	response proto.Message // once the operation is done
}

// described returns the parts of an outcome before they are encoded.
type described func(op *core.Operation) (metadata, response proto.Message)

// outcomes has a row for each kind of operation of the vendor's API, and for those of our own
// that wait.
var outcomes = map[string]described{
	"DeleteOrganization": func(op *core.Operation) (proto.Message, proto.Message) {
		return &pb.DeleteOrganizationMetadata{OrganizationId: op.Resource.ID, DeleteAfter: protoTime(op.DeleteAfter)}, &emptypb.Empty{}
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
			&orgv1.UpdateGroupMappingItemsResponse{GroupMappingItemDeltas: all(op.MappingDeltas, protoMappingDelta)}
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
		return &samlv1.AddFederatedUserAccountsMetadata{FederationId: op.Resource.ID}, &samlv1.AddFederatedUserAccountsResponse{UserAccounts: all(op.Users, orgUser)}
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
		return &iamv1.RevokeRefreshTokenMetadata{SubjectId: strings.Join(op.SubjectIDs, ""), RefreshTokenIds: op.LoginIDs}, &iamv1.RevokeRefreshTokenResponse{RefreshTokenIds: op.LoginIDs}
	},
	setBindings: func(op *core.Operation) (proto.Message, proto.Message) {
		return bindingsMetadata(op, &access.SetAccessBindingsMetadata{ResourceId: op.Resource.ID}), bindingsResponse(op)
	},
	updateBindings: func(op *core.Operation) (proto.Message, proto.Message) {
		return bindingsMetadata(op, &access.UpdateAccessBindingsMetadata{ResourceId: op.Resource.ID}), bindingsResponse(op)
	},
}

// canceledAt returns when a deletion was canceled, nil = it was not. Only the audit trail
// knows by whom.
func canceledAt(op *core.Operation) *timestamppb.Timestamp {
	if !op.Canceled {
		return nil
	}
	return protoTime(op.ModifiedAt)
}

// Kinds of operations that change bindings.
const (
	setBindings    = "SetAccessBindings"
	updateBindings = "UpdateAccessBindings"
)

// outcomeOf returns the outcome of an operation.
func outcomeOf(op *core.Operation) outcome {
	describe, ok := outcomes[op.Kind]
	if !ok {
		return outcome{response: &emptypb.Empty{}} // one of our own API
	}
	metadata, response := describe(op)
	packed, err := anypb.New(metadata)
	if err != nil {
		packed = nil // a message of plain ids can be encoded
	}
	return outcome{packed, response}
}

// bindingAnswers has the form of the operations that change access bindings, by kind of resource.
var bindingAnswers = func() map[string]bindingsAnswer {
	answers := map[string]bindingsAnswer{core.OrganizationKind: withEmpty}
	for _, k := range guardedKinds {
		answers[k.kind] = k.answer
	}
	return answers
}()

func bindingsResponse(op *core.Operation) proto.Message {
	if bindingAnswers[op.Resource.Kind] != withDeltas {
		return &emptypb.Empty{}
	}
	return &access.AccessBindingsOperationResult{EffectiveDeltas: all(op.Deltas, protoDelta)}
}

// bindingsMetadata returns the metadata of an operation that changes access bindings. Two services
// declare their own; all others have usual.
func bindingsMetadata(op *core.Operation, usual proto.Message) proto.Message {
	id, sets := op.Resource.ID, op.Kind == setBindings
	switch answer := bindingAnswers[op.Resource.Kind]; {
	case answer == ofCommunities && sets:
		return &datasphere.SetCommunityAccessBindingsMetadata{CommunityId: id}
	case answer == ofCommunities:
		return &datasphere.UpdateCommunityAccessBindingsMetadata{CommunityId: id}
	case answer == ofProjects && sets:
		return &datasphere.SetProjectAccessBindingsMetadata{ProjectId: id}
	case answer == ofProjects:
		return &datasphere.UpdateProjectAccessBindingsMetadata{ProjectId: id}
	}
	return usual
}
