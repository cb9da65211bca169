package iam

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/native"
	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/credential"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/testnode"
)

// serviceKey is an API key that the server of an adminSite accepts.
const serviceKey = "key-of-the-shop"

// limitedKey is an API key that may be used only in the tenant "other".
const limitedKey = "key-of-another-shop"

var limited = &authz.Privileges{Scopes: authz.AllScopes, Tenants: []string{"other"}}

func ownClients(ctx context.Context, key, certificate string) (authz.Caller, error) {
	if key == limitedKey {
		return authz.Caller{Name: "limited", Credential: guard.CredentialKey, Privileges: limited}, nil
	}
	return guard.Keys(func(key string) (string, bool) { return "shop", key == serviceKey })(ctx, key, certificate)
}

// An adminSite is a test server that serves pemba.iam.v1 in addition to Yandex Cloud's API.
type adminSite struct {
	*site
	admin  pb.AdminServiceClient
	access pb.AccessServiceClient
	setup  pb.SetupServiceClient

	// service is the context for calls that authenticate with serviceKey.
	service context.Context
}

// openAdminSite starts an adminSite and stops it when the test ends.
func openAdminSite(t *testing.T) *adminSite {
	t.Helper()
	engine := newEngine(t)
	layer := core.New(core.Config{Service: engine, Master: credential.NewMasterKey(), Log: discard})
	c := Config{Service: layer, Address: publicAddress, Log: discard}
	s := dialOwn(t, serveAdmin(t, engine, append(Vendor(c), Own(c)...)))
	private, public := sharedKey()
	responseOf, err := s.setup.Initialize(s.service, &pb.InitializeRequest{PublicKey: public})
	if err != nil {
		t.Fatal(err)
	}
	s.Initialized = &core.Initialized{OrganizationID: responseOf.GetOrganizationId(), CloudID: responseOf.GetCloudId(), FolderID: responseOf.GetFolderId(),
		AccountID: responseOf.GetServiceAccountId(), KeyID: responseOf.GetKeyId(), Token: responseOf.GetConsistencyToken()}
	s.iam, s.key = layer, keyFile(s.KeyID, s.AccountID, private)
	s.ctx = s.as(t, s.token(t, s.key))
	return s
}

// newEngine starts a new single-node authorization service.
func newEngine(t testing.TB) *authz.Service {
	t.Helper()
	return testnode.Service(t, authz.Options{})
}

// serveAdmin starts a server that accepts serviceKey, and returns its address. The server reports rejected
// calls to the optional callback recorded.
func serveAdmin(t testing.TB, engine *authz.Service, mounted []Mounted, recorded ...func(audit.Rejection)) string {
	t.Helper()
	c := guard.Config{Log: discard, Authenticator: ownClients}
	for _, c.Rejected = range recorded {
	}
	server := guard.New(c)
	native.Register(server, native.Config{Service: engine})
	server.Register(mounted...)
	for _, service := range mounted {
		if strings.HasPrefix(service.Desc.ServiceName, "pemba.iam.v1.") {
			server.Transcode(JSON(service))
		}
	}
	return listen(t, server)
}

func dialOwn(t *testing.T, addr string) *adminSite {
	t.Helper()
	s := &adminSite{site: &site{known: map[string]string{}}}
	s.dial(t, addr)
	s.admin, s.access, s.setup = pb.NewAdminServiceClient(s.conn), pb.NewAccessServiceClient(s.conn), pb.NewSetupServiceClient(s.conn)
	s.service = metadata.AppendToOutgoingContext(deadline(t), "authorization", "Bearer "+serviceKey)
	return s
}

func (s *adminSite) folder() *pb.Resource {
	return &pb.Resource{Kind: core.FolderKind, Id: s.FolderID}
}

func (s *adminSite) organization() *pb.Resource {
	return &pb.Resource{Kind: core.OrganizationKind, Id: s.OrganizationID}
}

// methods returns the full names of the methods of a service.
func methods(desc grpc.ServiceDesc) []string {
	var names []string
	for _, m := range desc.Methods {
		names = append(names, "/"+desc.ServiceName+"/"+m.MethodName)
	}
	return names
}
