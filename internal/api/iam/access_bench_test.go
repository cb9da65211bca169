package iam

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/internal/authz"
	core "github.com/pemba-authz/pemba/internal/iam"
	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/proto/codec"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// An authorizeFixture is an IAM together with an encoded Authorize request, which identifies the
// organization's owner by an IAM token.
type authorizeFixture struct {
	engine  *authz.Service
	iam     *core.Service
	message *pb.AuthorizeRequest
	wire    mem.BufferSlice
}

func newAsked(t testing.TB) *authorizeFixture {
	t.Helper()
	engine := newEngine(t)
	layer := core.New(core.Config{Service: engine, Master: credential.NewMasterKey(), Log: discard})
	private, public := sharedKey()
	f, err := layer.Initialize(t.Context(), authz.Caller{Name: "test"}, core.InitializeRequest{PublicPEM: public})
	if err != nil {
		t.Fatal(err)
	}
	jwt, err := keyFile(f.KeyID, f.AccountID, private).Assertion(time.Now(), audience)
	if err != nil {
		t.Fatal(err)
	}
	token, _, _, err := layer.CreateToken(t.Context(), &core.Call{}, jwt)
	if err != nil {
		t.Fatal(err)
	}
	a := &authorizeFixture{engine: engine, iam: layer, message: &pb.AuthorizeRequest{
		Identity: &pb.AuthorizeRequest_IamToken{IamToken: token}, Permission: "compute.instances.start",
		ResourcePath: []*pb.Resource{{Kind: "compute.instance", Id: "epd0123456789abcdefg"}, {Kind: core.FolderKind, Id: f.FolderID}},
	}}
	wire, err := proto.Marshal(a.message)
	if err != nil {
		t.Fatal(err)
	}
	a.wire = mem.BufferSlice{mem.SliceBuffer(wire)}
	return a
}

// BenchmarkAuthorize measures one Authorize call without the network. It measures the decision alone,
// and the decision together with decoding the request and encoding the response.
func BenchmarkAuthorize(b *testing.B) {
	a := newAsked(b)
	b.Run("core", func(b *testing.B) {
		b.ReportAllocs()
		path := []core.Resource{coreResource(a.message.GetResourcePath()[0]), coreResource(a.message.GetResourcePath()[1])}
		for b.Loop() {
			got, err := a.iam.Authorize(context.Background(), &core.AuthorizeRequest{Token: a.message.GetIamToken(), Permission: a.message.GetPermission(), Path: path})
			if err != nil || !got.Allowed {
				b.Fatal(got, err)
			}
		}
	})
	b.Run("wire", func(b *testing.B) {
		b.ReportAllocs()
		server := &accessServer{interceptor: &interceptor{iam: a.iam}}
		methods := pb.AccessService_ServiceDesc.Methods
		index := slices.IndexFunc(methods, func(m grpc.MethodDesc) bool { return m.MethodName == "Authorize" })
		handler := methods[index].Handler
		receive := func(into any) error { return codec.Codec{}.Unmarshal(a.wire, into) }
		for b.Loop() {
			out, err := handler(server, context.Background(), receive, nil)
			if err != nil {
				b.Fatal(err)
			}
			data, err := codec.Codec{}.Marshal(out)
			if err != nil {
				b.Fatal(err)
			}
			data.Free()
		}
	})
}

// BenchmarkAuthorize_Identities compares the throughput of Authorize over gRPC for each kind of
// credential. The kinds take turns in short bursts, so that other load affects them equally.
func BenchmarkAuthorize_Identities(b *testing.B) {
	a := newAsked(b)
	conn, err := grpc.NewClient(serveAdmin(b, a.engine, Own(Config{Service: a.iam, Log: discard})), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	_, secret, err := a.iam.CreateAPIKey(b.Context(), &core.Call{Token: a.message.GetIamToken()}, core.APIKey{Scopes: []string{"pemba.services"}})
	if err != nil {
		b.Fatal(err)
	}
	byKey := proto.CloneOf(a.message)
	byKey.Identity = &pb.AuthorizeRequest_ApiKey{ApiKey: secret}
	const calls, clients = 4000, 16
	ctx := metadata.AppendToOutgoingContext(b.Context(), "authorization", "Bearer "+serviceKey)
	burst := func(r *pb.AuthorizeRequest) time.Duration {
		begin := time.Now()
		var all sync.WaitGroup
		for range clients {
			all.Go(func() {
				for range calls / clients {
					if got, err := pb.NewAccessServiceClient(conn).Authorize(ctx, r); err != nil || got.GetDecision() != allowed {
						b.Error(got, err)
						return
					}
				}
			})
		}
		all.Wait()
		return time.Since(begin)
	}
	signed := proto.CloneOf(a.message)
	signed.Identity = &pb.AuthorizeRequest_Signature{Signature: a.sign(b)}
	var token, key, signature time.Duration
	for b.Loop() {
		token += burst(a.message)
		key += burst(byKey)
		signature += burst(signed)
	}
	b.ReportMetric(float64(calls*b.N)/token.Seconds(), "token/s")
	b.ReportMetric(float64(calls*b.N)/key.Seconds(), "apikey/s")
	b.ReportMetric(token.Seconds()/key.Seconds(), "apikey/token")
	b.ReportMetric(token.Seconds()/signature.Seconds(), "signature/token")
}

// sign creates a static access key for the owner and returns a signature made with it.
func (a *authorizeFixture) sign(t testing.TB) *pb.Signature {
	t.Helper()
	k, secret, err := a.iam.CreateAccessKey(t.Context(), &core.Call{Token: a.message.GetIamToken()}, "", "")
	if err != nil {
		t.Fatal(err)
	}
	return signedNow(k.KeyID(), secret, "")
}
