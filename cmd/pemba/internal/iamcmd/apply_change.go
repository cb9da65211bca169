package iamcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	workloadpb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	oidcpb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	samlpb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"
	rmpb "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/iamfile"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// applyStep sends the requests for one step of a plan. After creating a node it stores the node's new
// ID, which later steps may need.
func (f fileServer) applyStep(ctx context.Context, step *iamfile.Step) error {
	node := step.Node
	var err error
	switch step.Action {
	case iamfile.Create:
		node.ID, err = f.create(ctx, node)
		if err != nil {
			return err
		}
		if err := f.setProvider(ctx, step); err != nil {
			return err
		}
		return f.setQuotas(ctx, node)
	case iamfile.Update:
		// Quotas are set by separate requests, so remove them from the fields to update.
		fields := slices.DeleteFunc(slices.Clone(step.Fields), func(field string) bool { return field == "quotas" })
		if err := f.setQuotas(ctx, node); err != nil {
			return err
		}
		if len(fields) > 0 {
			if err := f.update(ctx, node, fields); err != nil {
				return err
			}
		}
		return f.setProvider(ctx, step)
	case iamfile.Delete:
		err = f.delete(ctx, node)
	case iamfile.SetService:
		err = f.setService(ctx, step.Service)
	case iamfile.Members:
		err = f.changeMembers(ctx, step)
	case iamfile.MapGroups:
		err = f.changeGroupMapping(ctx, node.ID, step.Mapping)
	case iamfile.Link:
		_, err = callOperation(ctx, f.Servers, step.Lines()[0], newFederatedCredentials, workloadpb.FederatedCredentialServiceClient.Create,
			&workloadpb.CreateFederatedCredentialRequest{
				ServiceAccountId:  node.ID,
				FederationId:      step.Credential.Federation.ID,
				ExternalSubjectId: step.Credential.Workload,
			})
	case iamfile.Unlink:
		_, err = callOperation(ctx, f.Servers, step.Lines()[0], newFederatedCredentials, workloadpb.FederatedCredentialServiceClient.Delete,
			&workloadpb.DeleteFederatedCredentialRequest{FederatedCredentialId: step.Credential.ID})
	case iamfile.Bind:
		err = f.changeBindings(ctx, step)
	}
	return err
}

// create creates the resource, user or role that n declares, and returns its ID.
func (f fileServer) create(ctx context.Context, n *iamfile.Node) (string, error) {
	action := "creating " + n.String()
	parentID := n.Parent.ID
	description := n.Text("description")
	labels := n.Map("labels")

	switch n.Kind {
	case iamfile.Cloud:
		op, err := callOperation(ctx, f.Servers, action, newClouds, rmpb.CloudServiceClient.Create,
			&rmpb.CreateCloudRequest{OrganizationId: parentID, Name: n.Name, Description: description, Labels: labels})
		return createdID(op, err, &rmpb.Cloud{})
	case iamfile.Folder:
		op, err := callOperation(ctx, f.Servers, action, newFolders, rmpb.FolderServiceClient.Create,
			&rmpb.CreateFolderRequest{CloudId: parentID, Name: n.Name, Description: description, Labels: labels})
		return createdID(op, err, &rmpb.Folder{})
	case iamfile.Account:
		expires, err := expiryOf(n)
		if err != nil {
			return "", err
		}
		op, err := callOperation(ctx, f.Servers, action, newAccounts, iampb.ServiceAccountServiceClient.Create,
			&iampb.CreateServiceAccountRequest{FolderId: parentID, Name: n.Name, Description: description, Labels: labels, ExpiresAt: expires})
		return createdID(op, err, &iampb.ServiceAccount{})
	case iamfile.WorkloadFederation:
		op, err := callOperation(ctx, f.Servers, action, newWorkloadFederations, oidcpb.FederationServiceClient.Create, &oidcpb.CreateFederationRequest{
			FolderId:    parentID,
			Name:        n.Name,
			Description: description,
			Labels:      labels,
			Issuer:      n.Text("issuer"),
			JwksUrl:     n.Text("jwks_url"),
			Audiences:   n.List("audiences"),
			Disabled:    n.Bool("disabled"),
		})
		return createdID(op, err, &oidcpb.Federation{})
	}
	return f.createInOrganization(ctx, n, action)
}

// createInOrganization creates a group, role, user or federation, and returns its ID.
func (f fileServer) createInOrganization(ctx context.Context, node *iamfile.Node, action string) (string, error) {
	parentID := node.Parent.ID
	description := node.Text("description")
	labels := node.Map("labels")

	switch node.Kind {
	case iamfile.Group:
		op, err := callOperation(ctx, f.Servers, action, newGroups, ompb.GroupServiceClient.Create,
			&ompb.CreateGroupRequest{OrganizationId: parentID, Name: node.Name, Description: description, Labels: labels})
		return createdID(op, err, &ompb.Group{})
	case iamfile.Role:
		r, err := callMutation(ctx, f.Servers, action, newAdmin, iamv1.AdminServiceClient.CreateRole,
			&iamv1.CreateRoleRequest{OrganizationId: parentID, Name: node.Name, Description: description, Permissions: node.List("permissions")})
		return r.GetRole().GetId(), err
	case iamfile.User:
		r, err := callMutation(ctx, f.Servers, action, newAdmin, iamv1.AdminServiceClient.AddUser, &iamv1.AddUserRequest{OrganizationId: parentID, Login: node.Name})
		return r.GetUser().GetId(), err
	case iamfile.Federation:
		op, err := callOperation(ctx, f.Servers, action, newFederations, samlpb.FederationServiceClient.Create, &samlpb.CreateFederationRequest{
			OrganizationId:           parentID,
			Name:                     node.Name,
			Description:              description,
			Labels:                   labels,
			AutoCreateAccountOnLogin: node.Bool("create_users"),
			CaseInsensitiveNameIds:   node.Bool("ignore_case"),
			CookieMaxAge:             loginAgeOf(node),
			// Yandex Cloud's API requires SAML settings. They have no effect.
			Issuer:     cmp.Or(node.Text("issuer"), "none"),
			SsoUrl:     cmp.Or(node.Text("issuer"), "none"),
			SsoBinding: samlpb.BindingType_REDIRECT,
		})
		return createdID(op, err, &samlpb.Federation{})
	case iamfile.FederatedUser:
		op, err := callOperation(ctx, f.Servers, action, newFederations, samlpb.FederationServiceClient.AddUserAccounts,
			&samlpb.AddFederatedUserAccountsRequest{FederationId: parentID, NameIds: []string{node.Name}})
		if err != nil {
			return "", err
		}

		added := &samlpb.AddFederatedUserAccountsResponse{}
		if err := op.GetResponse().UnmarshalTo(added); err != nil {
			return "", err
		}
		if count := len(added.GetUserAccounts()); count != 1 {
			return "", fmt.Errorf("operation %s has added %d users, not 1", op.GetId(), count)
		}
		return added.GetUserAccounts()[0].GetId(), nil
	}
	return "", fmt.Errorf("%s cannot be created", node)
}

// expiryOf returns when a service account expires, or nil if it never does.
func expiryOf(n *iamfile.Node) (*timestamppb.Timestamp, error) {
	if n.Text("expires_at") == "" {
		return nil, nil
	}
	return parseTime("expires_at", n.Text("expires_at"))
}

// loginAgeOf returns a federation's maximum login age, or nil for the default.
func loginAgeOf(n *iamfile.Node) *durationpb.Duration {
	// The parser has checked the value. An empty value fails to parse and gives 0, the default.
	age, _ := time.ParseDuration(n.Text("max_login_age"))
	return loginAge(age)
}

// setQuotas updates the server's quotas to match the ones that n declares. It skips unchanged quotas.
func (f fileServer) setQuotas(ctx context.Context, n *iamfile.Node) error {
	want, _ := n.Declared.Fields["quotas"].(map[string]string)
	current, _ := n.Current["quotas"].(map[string]string)
	for _, id := range slices.Sorted(maps.Keys(want)) {
		if want[id] == cmp.Or(current[id], iamfile.NoLimit) {
			continue
		}
		r := &iamv1.SetQuotaLimitRequest{Resource: resourceOfNode(n), QuotaId: id}
		// Parsing fails for iamfile.NoLimit. Limit then stays nil, which tells the server to remove the
		// limit.
		if limit, err := strconv.ParseInt(want[id], 10, 64); err == nil {
			r.Limit = &limit
		}
		if _, err := callMutation(ctx, f.Servers, "setting a quota of "+n.String(), newAdmin, iamv1.AdminServiceClient.SetQuotaLimit, r); err != nil {
			return err
		}
	}
	return nil
}

// update changes the given fields of node to their declared values.
func (f fileServer) update(ctx context.Context, node *iamfile.Node, fields []string) error {
	action := "updating " + node.String()
	mask := &fieldmaskpb.FieldMask{Paths: fields}
	description := node.Text("description")
	labels := node.Map("labels")

	var err error
	switch node.Kind {
	case iamfile.Organization:
		_, err = callOperation(ctx, f.Servers, action, newOrganizations, ompb.OrganizationServiceClient.Update,
			&ompb.UpdateOrganizationRequest{OrganizationId: node.ID, UpdateMask: mask, Title: node.Text("title"), Description: description, Labels: labels})
	case iamfile.Cloud:
		_, err = callOperation(ctx, f.Servers, action, newClouds, rmpb.CloudServiceClient.Update,
			&rmpb.UpdateCloudRequest{CloudId: node.ID, UpdateMask: mask, Description: description, Labels: labels})
	case iamfile.Folder:
		_, err = callOperation(ctx, f.Servers, action, newFolders, rmpb.FolderServiceClient.Update,
			&rmpb.UpdateFolderRequest{FolderId: node.ID, UpdateMask: mask, Description: description, Labels: labels})
	case iamfile.Group:
		_, err = callOperation(ctx, f.Servers, action, newGroups, ompb.GroupServiceClient.Update,
			&ompb.UpdateGroupRequest{GroupId: node.ID, UpdateMask: mask, Description: description, Labels: labels})
	case iamfile.Role:
		_, err = callMutation(ctx, f.Servers, action, newAdmin, iamv1.AdminServiceClient.UpdateRole,
			&iamv1.UpdateRoleRequest{RoleId: node.ID, UpdateMask: mask, Description: description, Permissions: node.List("permissions")})
	case iamfile.Account:
		r := &iampb.UpdateServiceAccountRequest{ServiceAccountId: node.ID, UpdateMask: mask, Description: description, Labels: labels}
		r.ExpiresAt, err = expiryOf(node)
		if err != nil {
			return err
		}
		_, err = callOperation(ctx, f.Servers, action, newAccounts, iampb.ServiceAccountServiceClient.Update, r)
	case iamfile.WorkloadFederation:
		_, err = callOperation(ctx, f.Servers, action, newWorkloadFederations, oidcpb.FederationServiceClient.Update, &oidcpb.UpdateFederationRequest{
			FederationId: node.ID,
			UpdateMask:   mask,
			Description:  description,
			Labels:       labels,
			JwksUrl:      node.Text("jwks_url"),
			Audiences:    node.List("audiences"),
			Disabled:     node.Bool("disabled"),
		})
	case iamfile.Federation:
		err = f.updateFederation(ctx, node, fields)
	}
	return err
}

// federationFields maps a federation's field names in a file to the names in Yandex Cloud's API. Fields that
// are not listed here belong to the federation's identity provider.
var federationFields = map[string]string{
	"description":   "description",
	"labels":        "labels",
	"create_users":  "auto_create_account_on_login",
	"ignore_case":   "case_insensitive_name_ids",
	"max_login_age": "cookie_max_age",
}

func (f fileServer) updateFederation(ctx context.Context, n *iamfile.Node, fields []string) error {
	mask := &fieldmaskpb.FieldMask{}
	for _, field := range fields {
		if path := federationFields[field]; path != "" {
			mask.Paths = append(mask.Paths, path)
		}
	}
	if len(mask.Paths) == 0 {
		return nil
	}
	_, err := callOperation(ctx, f.Servers, "updating "+n.String(), newFederations, samlpb.FederationServiceClient.Update, &samlpb.UpdateFederationRequest{
		FederationId:             n.ID,
		UpdateMask:               mask,
		Description:              n.Text("description"),
		Labels:                   n.Map("labels"),
		AutoCreateAccountOnLogin: n.Bool("create_users"),
		CaseInsensitiveNameIds:   n.Bool("ignore_case"),
		CookieMaxAge:             loginAgeOf(n),
	})
	return err
}

func (f fileServer) delete(ctx context.Context, n *iamfile.Node) error {
	action := "deleting " + n.String()
	var err error
	switch n.Kind {
	case iamfile.Cloud:
		_, err = callOperation(ctx, f.Servers, action, newClouds, rmpb.CloudServiceClient.Delete, &rmpb.DeleteCloudRequest{CloudId: n.ID})
	case iamfile.Folder:
		_, err = callOperation(ctx, f.Servers, action, newFolders, rmpb.FolderServiceClient.Delete, &rmpb.DeleteFolderRequest{FolderId: n.ID})
	case iamfile.Account:
		_, err = callOperation(ctx, f.Servers, action, newAccounts, iampb.ServiceAccountServiceClient.Delete,
			&iampb.DeleteServiceAccountRequest{ServiceAccountId: n.ID})
	case iamfile.WorkloadFederation:
		_, err = callOperation(ctx, f.Servers, action, newWorkloadFederations, oidcpb.FederationServiceClient.Delete,
			&oidcpb.DeleteFederationRequest{FederationId: n.ID})
	case iamfile.Group:
		_, err = callOperation(ctx, f.Servers, action, newGroups, ompb.GroupServiceClient.Delete, &ompb.DeleteGroupRequest{GroupId: n.ID})
	case iamfile.Federation:
		_, err = callOperation(ctx, f.Servers, action, newFederations, samlpb.FederationServiceClient.Delete, &samlpb.DeleteFederationRequest{FederationId: n.ID})
	case iamfile.FederatedUser:
		_, err = callOperation(ctx, f.Servers, action, newFederations, samlpb.FederationServiceClient.DeleteUserAccounts,
			&samlpb.DeleteFederatedUserAccountsRequest{FederationId: n.Parent.ID, SubjectIds: []string{n.ID}})
	case iamfile.User:
		_, err = callMutation(ctx, f.Servers, action, newAdmin, iamv1.AdminServiceClient.RemoveUser,
			&iamv1.RemoveUserRequest{OrganizationId: n.Parent.ID, UserId: n.ID})
	case iamfile.Role:
		_, err = callMutation(ctx, f.Servers, action, newAdmin, iamv1.AdminServiceClient.DeleteRole, &iamv1.DeleteRoleRequest{RoleId: n.ID})
	}
	return err
}

func (f fileServer) changeMembers(ctx context.Context, step *iamfile.Step) error {
	r := &ompb.UpdateGroupMembersRequest{GroupId: step.Node.ID}
	for _, member := range step.AddMembers {
		r.MemberDeltas = append(r.MemberDeltas, &ompb.MemberDelta{Action: ompb.MemberDelta_ADD, SubjectId: member.ID()})
	}
	for _, member := range step.RemoveMembers {
		r.MemberDeltas = append(r.MemberDeltas, &ompb.MemberDelta{Action: ompb.MemberDelta_REMOVE, SubjectId: member.ID()})
	}
	_, err := callOperation(ctx, f.Servers, "changing the members of "+step.Node.String(), newGroups, ompb.GroupServiceClient.UpdateMembers, r)
	return cli.WithInputs(err, stepInput(step))
}

func (f fileServer) changeBindings(ctx context.Context, step *iamfile.Step) error {
	r := &iamv1.UpdateAccessBindingsRequest{Resource: resourceOfNode(step.Node)}
	add := func(action iamv1.AccessBindingDelta_Action, g iamfile.Grant) {
		r.AccessBindingDeltas = append(r.AccessBindingDeltas, &iamv1.AccessBindingDelta{
			Action: action,
			AccessBinding: &iamv1.AccessBinding{
				RoleId:     g.Role.RoleID(),
				Subject:    &iamv1.Subject{Type: g.Subject.Type, Id: g.Subject.ID()},
				ExpireTime: expiryMessage(g.ExpiresAt),
			},
		})
	}
	for _, g := range step.Grant {
		add(iamv1.AccessBindingDelta_ACTION_ADD, g)
	}
	for _, g := range step.Revoke {
		add(iamv1.AccessBindingDelta_ACTION_REMOVE, g)
	}
	reply, err := callMutation(ctx, f.Servers, "changing the access bindings on "+step.Node.String(), newAdmin, iamv1.AdminServiceClient.UpdateAccessBindings, r)
	printWarnings(f.stdio, reply.GetWarnings())
	return cli.WithInputs(err, stepInput(step))
}

// stepInput returns one cli.Input for each change in a step, in request order. cli.WithInputs uses them to
// quote the change that the server rejected.
func stepInput(step *iamfile.Step) []cli.Input {
	var out []cli.Input
	for _, line := range step.Lines() {
		out = append(out, cli.Input{Text: strings.TrimSpace(line)})
	}
	return out
}
