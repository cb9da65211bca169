package iam

import (
	"google.golang.org/protobuf/proto"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// Own returns the services of pemba's own IAM API, pemba.iam.v1: AccessService, SetupService and
// AdminService.
func Own(c Config) []Mounted {
	ic := newInterceptor(c)
	admin := ic.adminService()
	admin.MaxRequestBytes = maxRequest
	return []Mounted{ic.accessService(), ic.setupService(), admin}
}

// OwnWithout returns the pemba.iam.v1 services for a node on which the IAM is not enabled. The only
// one is SetupService, which answers with an error that explains how to enable the IAM.
func OwnWithout(c Config) []Mounted {
	return []Mounted{newInterceptor(Config{Log: c.Log}).setupService()}
}

func (ic *interceptor) adminService() Mounted {
	admin := adminServer{ic.iam}
	return ic.service(pb.AdminService_ServiceDesc.ServiceName, "pemba/iam/v1/admin_service.proto",
		rpc("CreateOrganization", admin.createOrganization),
		rpc("DeleteOrganization", admin.deleteOrganization),
		rpc("AddUser", admin.addUser),
		rpc("GetUser", admin.getUser),
		rpc("ListUsers", admin.listUsers),
		rpc("RemoveUser", admin.removeUser),
		rpc("ListMappedMembers", admin.listMappedMembers),
		withoutAuth(rpc("GetIdentityProvider", admin.getIdentityProvider)),
		rpc("SetIdentityProvider", admin.setIdentityProvider),

		rpc("CreateRole", admin.createRole),
		rpc("UpdateRole", admin.updateRole),
		rpc("DeleteRole", admin.deleteRole),
		rpc("GetRole", admin.getRole),
		rpc("ListRoles", admin.listRoles),

		rpc("ListKinds", admin.listKinds),
		rpc("RegisterResource", admin.registerResource),
		rpc("UpdateResource", admin.updateResource),
		rpc("MoveResource", admin.moveResource),
		rpc("UnregisterResource", admin.unregisterResource),
		rpc("GetResource", admin.getResource),
		rpc("ListResources", admin.listResources),
		rpc("AddRegistrar", admin.addRegistrar),
		rpc("RemoveRegistrar", admin.removeRegistrar),
		rpc("ListRegistrars", admin.listRegistrars),
		rpc("SetAccountScopes", admin.setAccountScopes),
		rpc("ListAccountScopes", admin.listAccountScopes),
		rpc("SetQuotaLimit", admin.setQuotaLimit),

		rpc("ListAccessBindings", admin.listAccessBindings),
		rpc("SetAccessBindings", admin.setAccessBindings),
		rpc("UpdateAccessBindings", admin.updateAccessBindings),

		rpc("AddKey", admin.addKey),
		rpc("RotateSigningKey", admin.rotateSigningKey),
		rpc("GetCatalogue", admin.getCatalogue),
		rpc("SetService", admin.setService),
		rpc("ListAuditEvents", admin.listAuditEvents),

		rpc("Why", admin.why),
		rpc("Who", admin.who),
		rpc("What", admin.what),
		rpc("ListAllowedResources", admin.listAllowedResources),
		rpc("GetCaller", admin.getCaller),
		rpc("ListCallerGrants", admin.listCallerGrants),
		rpc("ListCallerPermissions", admin.listCallerPermissions),
		rpc("ListGrants", admin.listGrants),
		rpc("SearchSubjects", admin.searchSubjects),
		rpc("ResolveName", admin.resolveName),
		rpc("ListFindings", admin.listFindings),
	)
}

// adminServer implements pemba.iam.v1.AdminService.
type adminServer struct{ iam *core.Service }

// responseOf builds the response of an AdminService method from the results of a change. It returns
// err if err is not nil, and fill(op) otherwise.
func responseOf[A proto.Message](op *core.Operation, err error, fill func(op *core.Operation) A) (A, error) {
	if err != nil {
		var none A
		return none, err
	}
	return fill(op), nil
}

func coreSubject(s *pb.Subject) core.Subject {
	return core.Subject{Type: core.SubjectType(s.GetType()), ID: s.GetId()}
}

func pbSubject(s core.Subject) *pb.Subject {
	if s == (core.Subject{}) {
		return nil
	}
	return &pb.Subject{Type: string(s.Type), Id: s.ID}
}

func coreResource(r *pb.Resource) core.Resource {
	return core.Resource{Kind: r.GetKind(), ID: r.GetId()}
}

// requireResource converts the resource in a required field. It returns an error if the kind or the
// ID is missing.
func requireResource(field string, r *pb.Resource) (core.Resource, error) {
	switch {
	case r.GetKind() == "":
		return core.Resource{}, invalid(field+".kind", "it is missing", "set it to a resource kind, for example resource-manager.folder")
	case r.GetId() == "":
		return core.Resource{}, invalid(field+".id", "it is missing", "set it to the ID of the resource")
	}
	return coreResource(r), nil
}

func pbResource(r core.Resource) *pb.Resource {
	if r == (core.Resource{}) {
		return nil
	}
	return &pb.Resource{Kind: r.Kind, Id: r.ID}
}

func pbResources(path []core.Resource) []*pb.Resource {
	return mapSlice(path, pbResource)
}

func pbBinding(b core.Binding) *pb.AccessBinding {
	return &pb.AccessBinding{RoleId: b.RoleID, Subject: pbSubject(b.Subject), ExpiresAt: protoTime(b.ExpiresAt)}
}

func pbGrant(b core.BindingAt) *pb.Grant {
	return &pb.Grant{Resource: pbResource(b.Resource), AccessBinding: pbBinding(b.Binding)}
}
