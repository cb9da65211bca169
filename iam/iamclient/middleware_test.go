package iamclient

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestMiddleware_AdmitsOnlyWhatIsAllowed(t *testing.T) {
	w, ctx := openWorld(t), t.Context()
	ann, token := w.newAccount("ann")
	owner := "Bearer " + harness.Must(w.tokens.current(ctx))
	apiKey := harness.Must(iamv1.NewApiKeyServiceClient(w.Conn()).Create(ctx, &iamv1.CreateApiKeyRequest{ServiceAccountId: ann})).GetSecret()
	folder := w.created.GetFolderId()

	allow := func(ctx context.Context, caller *Caller, folder string) (bool, error) {
		if CallerFromContext(ctx) != caller {
			t.Error("the context lacks the caller")
		}
		return caller.Authorize(ctx, "resource-manager.folders.get", Folder(folder))
	}
	handler := w.Require(func(r *http.Request, caller *Caller) (bool, error) {
		return allow(r.Context(), caller, r.Header.Get("Folder"))
	},
		http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))

	rule := Rule{Allow: func(ctx context.Context, caller *Caller, request any) (bool, error) {
		return allow(ctx, caller, request.(*healthpb.HealthCheckRequest).GetService())
	}}
	rules := Rules{healthpb.Health_Check_FullMethodName: rule, healthpb.Health_Watch_FullMethodName: rule}
	server := grpc.NewServer(grpc.UnaryInterceptor(w.UnaryInterceptor(rules)), grpc.StreamInterceptor(w.StreamInterceptor(rules)))
	service := health.NewServer()
	service.SetServingStatus(folder, healthpb.HealthCheckResponse_SERVING)
	healthpb.RegisterHealthServer(server, service)

	listener := harness.Listen(t)
	go func() { _ = server.Serve(listener) }() // Stop ends it
	defer server.Stop()
	conn := harness.Must(grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	remote := healthpb.NewHealthClient(conn)

	expect := func(name, header, folder string, wantStatus int, wantCode codes.Code) {
		t.Helper()
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
		r.Header = http.Header{"Authorization": {header}, "Folder": {folder}}
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, r)

		ctx := metadata.AppendToOutgoingContext(ctx, "authorization", header)
		request := &healthpb.HealthCheckRequest{Service: folder}
		_, unaryErr := remote.Check(ctx, request)
		_, streamErr := harness.Must(remote.Watch(ctx, request)).Recv()
		if response.Code != wantStatus || status.Code(unaryErr) != wantCode || status.Code(streamErr) != wantCode {
			t.Errorf("%s: got %d, %v and %v, want %d and %v", name, response.Code, unaryErr, streamErr, wantStatus, wantCode)
		}
	}

	expect("allowed", owner, folder, http.StatusOK, codes.OK)
	expect("denied", "Bearer "+token, folder, http.StatusForbidden, codes.PermissionDenied)
	expect("a malformed ID", owner, "a b#", http.StatusBadRequest, codes.InvalidArgument)
	for _, header := range []string{"", "Bearer t1.x.y", "Api-Key " + apiKey, "Bearer " + apiKey} {
		expect("the header "+header, header, folder, http.StatusUnauthorized, codes.Unauthenticated)
	}

	_, authorizeErr := w.caller(token).Authorize(ctx, "resource-manager.folders.get", Folder("\xff"))
	_, checkErr := w.caller(token).Check(ctx, client.Check{Object: tuple.Object{Type: plan.Type, ID: "\xff"}, Permission: "view"})
	for _, err := range []error{authorizeErr, checkErr} {
		if got := statusOf(ctx, false, err); status.Code(got) != codes.InvalidArgument {
			t.Errorf("an ID that is not UTF-8: got %v from %v, want InvalidArgument", got, err)
		}
	}

	_, err := remote.List(metadata.AppendToOutgoingContext(ctx, "authorization", owner), &healthpb.HealthListRequest{})
	if status.Code(err) != codes.PermissionDenied {
		t.Errorf("a method without a rule: got %v, want PermissionDenied", err)
	}

	w.setScopes("write")
	expect("a service without the scope check", owner, folder, http.StatusServiceUnavailable, codes.Unavailable)
}
