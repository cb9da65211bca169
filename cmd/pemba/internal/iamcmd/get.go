package iamcmd

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"
	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	awspb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	workloadpb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	oidcpb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	samlpb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"
	rmpb "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newGetCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{{placeholder: "RESOURCE|SUBJECT", resolve: resolver.resourceOrSubject}}, &cobra.Command{
		Use:   "get",
		Short: "Print a resource, a subject, a role or a key",
		Long: `Print the details of a resource or a subject. Besides the forms that "pemba iam --help" lists, it
accepts role/ID for a predefined role, and key/ID for a key of any type. For a federation, it
also prints the identity provider.`,
		Example: `  pemba iam get folder/acme/shop/production
  pemba iam get role/compute.editor
  pemba iam get userAccount:ann@example.com`,
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		m, err := fetchResource(ctx, s, resource)
		if err != nil {
			return err
		}
		if f, isFederation := m.(*samlpb.Federation); isFederation {
			return printFederation(ctx, env.IO, s, f)
		}
		return printMessages(env.IO, m)
	})
}

// fetchResource returns the message that describes a resource.
func fetchResource(ctx context.Context, s *cli.Servers, resource *iamv1.Resource) (proto.Message, error) {
	kind, id := resource.GetKind(), resource.GetId()
	if kind == "key" {
		kind = cmp.Or(iam.KeyKindOf(id), iam.KeyKind)
	}

	switch kind {
	case iam.OrganizationKind:
		return newOrganizations(s).Get(ctx, &ompb.GetOrganizationRequest{OrganizationId: id})
	case iam.CloudKind:
		return newClouds(s).Get(ctx, &rmpb.GetCloudRequest{CloudId: id})
	case iam.FolderKind:
		return newFolders(s).Get(ctx, &rmpb.GetFolderRequest{FolderId: id})
	case iam.ServiceAccountKind:
		return newAccounts(s).Get(ctx, &iampb.GetServiceAccountRequest{ServiceAccountId: id})
	case iam.GroupKind:
		return newGroups(s).Get(ctx, &ompb.GetGroupRequest{GroupId: id})
	case iam.FederationKind:
		return newFederations(s).Get(ctx, &samlpb.GetFederationRequest{FederationId: id})
	case iam.WorkloadFederationKind:
		return newWorkloadFederations(s).Get(ctx, &oidcpb.GetFederationRequest{FederationId: id})
	case iam.FederatedCredentialKind:
		return newFederatedCredentials(s).Get(ctx, &workloadpb.GetFederatedCredentialRequest{FederatedCredentialId: id})
	case iam.KeyKind:
		return newKeys(s).Get(ctx, &iampb.GetKeyRequest{KeyId: id})
	case iam.APIKeyKind:
		return newAPIKeys(s).Get(ctx, &iampb.GetApiKeyRequest{ApiKeyId: id})
	case iam.AccessKeyKind:
		return newAccessKeys(s).Get(ctx, &awspb.GetAccessKeyRequest{AccessKeyId: id})
	case iam.UserKind:
		r, err := newAdmin(s).GetUser(ctx, &iamv1.GetUserRequest{UserId: id})
		return r.GetUser(), err
	case iam.RoleKind:
		r, err := newAdmin(s).GetRole(ctx, &iamv1.GetRoleRequest{RoleId: id})
		return r.GetRole(), err
	}

	r, err := newAdmin(s).GetResource(ctx, &iamv1.GetResourceRequest{Resource: resource})
	return r.GetResource(), err
}

// printMessages prints the populated fields of all messages as one table. A repeated field gets one row per
// item. With --json, it prints one message per line.
func printMessages(stdio *cli.IO, messages ...proto.Message) error {
	var pairs []string
	for _, m := range messages {
		if stdio.JSON {
			if err := cli.PrintSparseMessage(stdio.Data(), m); err != nil {
				return err
			}
			continue
		}
		pairs = appendFields(pairs, m.ProtoReflect())
	}
	return printPairs(stdio, pairs)
}

// appendFields appends a name and a value for each populated field of m.
func appendFields(pairs []string, m protoreflect.Message) []string {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		name, value := string(field.Name()), m.Get(field)
		switch {
		case !m.Has(field), name == "public_key":
			// Skip unset fields. Also skip public keys, which are too long for a table.
		case field.IsMap():
			labels := map[string]string{}
			for key, text := range value.Map().Range {
				labels[key.String()] = text.String()
			}
			pairs = append(pairs, name, labelsText(labels))
		case field.IsList():
			for j := range value.List().Len() {
				pairs = appendValue(pairs, field, value.List().Get(j))
			}
		default:
			pairs = appendValue(pairs, field, value)
		}
	}
	return pairs
}

// appendValue appends a field's name and value. Most nested messages are flattened into their own fields.
func appendValue(pairs []string, field protoreflect.FieldDescriptor, value protoreflect.Value) []string {
	name := string(field.Name())
	switch {
	case field.Enum() != nil:
		// A newer server may send an enum value that this binary does not know.
		if known := field.Enum().Values().ByNumber(value.Enum()); known != nil {
			return append(pairs, name, strings.ToLower(string(known.Name())))
		}
		fallthrough
	case field.Message() == nil:
		return append(pairs, name, value.String())
	}
	switch m := value.Message().Interface().(type) {
	case *timestamppb.Timestamp:
		return append(pairs, name, timeText(m))
	case *durationpb.Duration:
		return append(pairs, name, loginAgeText(m))
	case *iamv1.Resource:
		return append(pairs, name, resourceText(m))
	}
	return appendFields(pairs, value.Message())
}
