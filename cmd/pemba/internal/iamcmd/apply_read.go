package iamcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	workloadpb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	oidcpb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	operationpb "github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	samlpb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"
	rmpb "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/iamfile"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// A fileServer sends the requests of "pemba iam apply" and "pemba iam export". It implements
// iamfile.Server for reading, and applies the steps of a plan.
type fileServer struct {
	*cli.Servers

	// stdio receives the warnings of the server.
	stdio *cli.IO
	// includeExpired makes Bindings also return expired bindings, which the planner needs.
	includeExpired bool
}

// missingPermission converts an error that names a missing permission to an *iamfile.Denied. It
// returns other errors unchanged.
func missingPermission(err error) error {
	if cli.CodeOf(err) != codes.PermissionDenied {
		return err
	}
	st := failover.Status(err)
	for _, d := range st.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetMetadata()["permission"] != "" {
			return &iamfile.Denied{Permission: info.GetMetadata()["permission"]}
		}
	}
	return err
}

// allPages fetches all pages of a list. It converts the error with missingPermission.
func allPages[R any](fetch func(token string) (page []R, next string, err error)) ([]R, error) {
	var all []R
	for token := ""; ; {
		page, next, err := fetch(token)
		all = append(all, page...)
		if err != nil || next == "" {
			return all, missingPermission(err)
		}
		token = next
	}
}

// fetchNodes fetches all pages of a list and converts each result with the given function. It skips results
// that convert to nil.
func fetchNodes[R any](fetch func(token string) (page []R, next string, err error), node func(R) *iamfile.Node) ([]*iamfile.Node, error) {
	all, err := allPages(fetch)
	var out []*iamfile.Node
	for _, r := range all {
		if n := node(r); n != nil {
			out = append(out, n)
		}
	}
	return out, err
}

// A resourceMessage provides the fields that are common to most resource messages.
type resourceMessage interface {
	GetId() string
	GetName() string
	GetDescription() string
	GetLabels() map[string]string
}

func nodeOf(m resourceMessage) *iamfile.Node {
	return &iamfile.Node{ID: m.GetId(), Name: m.GetName(), Current: iamfile.Fields{"description": m.GetDescription(), "labels": m.GetLabels()}}
}

// Children implements iamfile.Server.
func (f fileServer) Children(ctx context.Context, parent *iamfile.Node, kind *iamfile.Kind) ([]*iamfile.Node, error) {
	switch kind {
	case iamfile.Organization:
		return fetchNodes(func(token string) ([]*ompb.Organization, string, error) {
			r, err := newOrganizations(f).List(ctx, &ompb.ListOrganizationsRequest{PageSize: pageSize, PageToken: token})
			return r.GetOrganizations(), r.GetNextPageToken(), err
		}, func(m *ompb.Organization) *iamfile.Node {
			out := nodeOf(m)
			out.Current["title"] = m.GetTitle()
			return out
		})
	case iamfile.Cloud:
		return f.clouds(ctx, parent.ID)
	case iamfile.Folder:
		return fetchNodes(func(token string) ([]*rmpb.Folder, string, error) {
			r, err := newFolders(f).List(ctx, &rmpb.ListFoldersRequest{CloudId: parent.ID, PageSize: pageSize, PageToken: token})
			return r.GetFolders(), r.GetNextPageToken(), err
		}, func(m *rmpb.Folder) *iamfile.Node {
			out := nodeOf(m)
			out.Deleting = m.GetStatus() != rmpb.Folder_ACTIVE
			return out
		})
	case iamfile.Account:
		return fetchNodes(func(token string) ([]*iampb.ServiceAccount, string, error) {
			r, err := newAccounts(f).List(ctx, &iampb.ListServiceAccountsRequest{FolderId: parent.ID, PageSize: pageSize, PageToken: token})
			return r.GetServiceAccounts(), r.GetNextPageToken(), err
		}, func(m *iampb.ServiceAccount) *iamfile.Node {
			out := nodeOf(m)
			out.Current["expires_at"] = timeText(m.GetExpiresAt())
			return out
		})
	case iamfile.WorkloadFederation:
		return fetchNodes(func(token string) ([]*oidcpb.Federation, string, error) {
			r, err := newWorkloadFederations(f).List(ctx, &oidcpb.ListFederationsRequest{FolderId: parent.ID, PageSize: pageSize, PageToken: token})
			return r.GetFederations(), r.GetNextPageToken(), err
		}, func(m *oidcpb.Federation) *iamfile.Node {
			out := nodeOf(m)
			out.Current["issuer"] = m.GetIssuer()
			out.Current["jwks_url"] = m.GetJwksUrl()
			out.Current["audiences"] = m.GetAudiences()
			out.Current["disabled"] = !m.GetEnabled()
			return out
		})
	}
	return f.subjectsAndRoles(ctx, parent.ID, kind)
}

// subjectsAndRoles implements Children for groups, roles, users and federations, given the ID of their
// parent.
func (f fileServer) subjectsAndRoles(ctx context.Context, parentID string, kind *iamfile.Kind) ([]*iamfile.Node, error) {
	switch kind {
	case iamfile.Group:
		return fetchNodes(func(token string) ([]*ompb.Group, string, error) {
			r, err := newGroups(f).List(ctx, &ompb.ListGroupsRequest{OrganizationId: parentID, PageSize: pageSize, PageToken: token})
			return r.GetGroups(), r.GetNextPageToken(), err
		}, func(m *ompb.Group) *iamfile.Node { return nodeOf(m) })
	case iamfile.Role:
		return fetchNodes(func(token string) ([]*iamv1.Role, string, error) {
			r, err := newAdmin(f).ListRoles(ctx, &iamv1.ListRolesRequest{OrganizationId: parentID, PageSize: pageSize, PageToken: token})
			return r.GetRoles(), r.GetNextPageToken(), err
		}, func(m *iamv1.Role) *iamfile.Node {
			return &iamfile.Node{ID: m.GetId(), Name: m.GetName(), Current: iamfile.Fields{"description": m.GetDescription()}}
		})
	case iamfile.User:
		return fetchNodes(func(token string) ([]*iamv1.User, string, error) {
			r, err := newAdmin(f).ListUsers(ctx, &iamv1.ListUsersRequest{OrganizationId: parentID, PageSize: pageSize, PageToken: token})
			return r.GetUsers(), r.GetNextPageToken(), err
		}, func(m *iamv1.User) *iamfile.Node {
			if m.GetType() != string(iam.UserAccount) {
				// Skip federated users here. They are listed under their federation.
				return nil
			}
			return &iamfile.Node{ID: m.GetId(), Name: m.GetLogin()}
		})
	case iamfile.Federation:
		return fetchNodes(func(token string) ([]*samlpb.Federation, string, error) {
			r, err := newFederations(f).List(ctx, &samlpb.ListFederationsRequest{OrganizationId: parentID, PageSize: pageSize, PageToken: token})
			return r.GetFederations(), r.GetNextPageToken(), err
		}, func(m *samlpb.Federation) *iamfile.Node {
			out := nodeOf(m)
			out.Current["create_users"] = m.GetAutoCreateAccountOnLogin()
			out.Current["ignore_case"] = m.GetCaseInsensitiveNameIds()
			out.Current["max_login_age"] = loginAgeText(m.GetCookieMaxAge())
			return out
		})
	case iamfile.FederatedUser:
		return fetchNodes(func(token string) ([]*ompb.UserAccount, string, error) {
			r, err := newFederations(f).ListUserAccounts(ctx, &samlpb.ListFederatedUserAccountsRequest{FederationId: parentID, PageSize: pageSize, PageToken: token})
			return r.GetUserAccounts(), r.GetNextPageToken(), err
		}, func(m *ompb.UserAccount) *iamfile.Node {
			return &iamfile.Node{ID: m.GetId(), Name: m.GetSamlUserAccount().GetNameId()}
		})
	}
	return nil, fmt.Errorf("unknown section %s", kind.Section)
}

// clouds reads the clouds of an organization. The Cloud message does not show whether a deletion is
// scheduled, so clouds also searches each cloud's operations for a pending deletion.
func (f fileServer) clouds(ctx context.Context, organization string) ([]*iamfile.Node, error) {
	all, err := fetchNodes(func(token string) ([]*rmpb.Cloud, string, error) {
		r, err := newClouds(f).List(ctx, &rmpb.ListCloudsRequest{OrganizationId: organization, PageSize: pageSize, PageToken: token})
		return r.GetClouds(), r.GetNextPageToken(), err
	}, func(m *rmpb.Cloud) *iamfile.Node { return nodeOf(m) })
	for _, n := range all {
		operations, err := allPages(func(token string) ([]*operationpb.Operation, string, error) {
			return operationPages[iam.CloudKind](ctx, f.Servers, n.ID, token)
		})
		if errors.As(err, new(*iamfile.Denied)) {
			// The caller can see this cloud but does not manage it.
			continue
		}
		if err != nil {
			return nil, err
		}
		n.Deleting = slices.ContainsFunc(operations, func(op *operationpb.Operation) bool {
			return !op.GetDone() && op.GetMetadata().MessageIs(&rmpb.DeleteCloudMetadata{})
		})
	}
	return all, err
}

// Complete implements iamfile.Server.
func (f fileServer) Complete(ctx context.Context, n *iamfile.Node) error {
	switch n.Kind {
	case iamfile.Organization, iamfile.Cloud:
		if n.Declared != nil && n.Declared.Fields["quotas"] == nil {
			// The file declares no quotas, so there is no need to read them.
			return nil
		}
		limits := map[string]string{}
		n.Current["quotas"] = limits
		all, err := quotasOf(ctx, f.Servers, resourceOfNode(n))
		for _, q := range all {
			if q.GetLimit() != nil {
				limits[q.GetQuotaId()] = numberText(q.GetLimit(), "")
			}
		}
		return missingPermission(err)

	case iamfile.Role:
		r, err := newAdmin(f).GetRole(ctx, &iamv1.GetRoleRequest{RoleId: n.ID})
		n.Current["permissions"] = r.GetRole().GetPermissions()
		return missingPermission(err)

	case iamfile.Federation:
		r, err := newAdmin(f).GetIdentityProvider(ctx, &iamv1.GetIdentityProviderRequest{FederationId: n.ID})
		p := r.GetIdentityProvider()
		n.Current["issuer"] = p.GetIssuer()
		n.Current["client_ids"] = p.GetClientIds()
		n.Current["name_claim"] = p.GetNameClaim()
		n.Current["groups_claim"] = p.GetGroupsClaim()
		n.Current["trust_email"] = p.GetTrustEmail()
		n.Current["console_client_id"] = p.GetConsoleClientId()
		n.Current["generation"] = p.GetGeneration() // Files cannot set this field. Only providerRequest reads it.
		n.Current["has_console_client_secret"] = r.GetHasConsoleClientSecret()
		if hasNoProvider(err) {
			return nil
		}
		return missingPermission(err)
	}
	return nil
}

// Members implements iamfile.Server.
func (f fileServer) Members(ctx context.Context, group *iamfile.Node) ([]iam.Subject, error) {
	all, err := allPages(func(token string) ([]*ompb.GroupMember, string, error) {
		r, err := newGroups(f).ListMembers(ctx, &ompb.ListGroupMembersRequest{GroupId: group.ID, PageSize: pageSize, PageToken: token})
		return r.GetMembers(), r.GetNextPageToken(), err
	})
	var out []iam.Subject
	for _, m := range all {
		out = append(out, iam.Subject{Type: iam.SubjectType(m.GetSubjectType()), ID: m.GetSubjectId()})
	}
	return out, err
}

// Credentials implements iamfile.Server.
func (f fileServer) Credentials(ctx context.Context, account *iamfile.Node) ([]*iamfile.Credential, error) {
	all, err := allPages(func(token string) ([]*workloadpb.FederatedCredential, string, error) {
		r, err := newFederatedCredentials(f).List(ctx,
			&workloadpb.ListFederatedCredentialsRequest{ServiceAccountId: account.ID, PageSize: pageSize, PageToken: token})
		return r.GetFederatedCredentials(), r.GetNextPageToken(), err
	})
	var out []*iamfile.Credential
	for _, c := range all {
		out = append(out, &iamfile.Credential{ID: c.GetId(), Federation: &iamfile.Node{ID: c.GetFederationId()}, Workload: c.GetExternalSubjectId()})
	}
	return out, err
}

func resourceOfNode(n *iamfile.Node) *iamv1.Resource {
	return &iamv1.Resource{Kind: n.Kind.Resource, Id: n.ID}
}

// Bindings implements iamfile.Server.
func (f fileServer) Bindings(ctx context.Context, node *iamfile.Node) ([]iam.Binding, error) {
	all, err := allPages(func(token string) ([]*iamv1.AccessBinding, string, error) {
		r, err := newAdmin(f).ListAccessBindings(ctx,
			&iamv1.ListAccessBindingsRequest{Resource: resourceOfNode(node), IncludeExpired: f.includeExpired, PageSize: pageSize, PageToken: token})
		return r.GetAccessBindings(), r.GetNextPageToken(), err
	})
	var out []iam.Binding
	for _, b := range all {
		who := iam.Subject{Type: iam.SubjectType(b.GetSubject().GetType()), ID: b.GetSubject().GetId()}
		out = append(out, iam.Binding{RoleID: b.GetRoleId(), Subject: who, ExpiresAt: expiryNanos(b.GetExpireTime())})
	}
	return out, err
}

// Allows implements iamfile.Server.
func (f fileServer) Allows(ctx context.Context, name string, node *iamfile.Node) (bool, error) {
	if name == iamfile.Operator {
		// Find out whether the caller is an operator by making a read-only request that only operators may
		// make.
		_, err := newAdmin(f).ListRegistrars(ctx, &iamv1.ListRegistrarsRequest{})
		if cli.CodeOf(err) == codes.PermissionDenied {
			return false, nil
		}
		return err == nil, err
	}
	r, err := newAdmin(f).ExplainAccess(ctx, &iamv1.ExplainAccessRequest{Permission: name, Resource: resourceOfNode(node)})
	return r.GetAllowed(), err
}
