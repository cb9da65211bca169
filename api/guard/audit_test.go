package guard

import (
	"context"
	"net/http"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
)

// Each rejected call is recorded exactly once in every protocol, whether the guard or an API adapter rejects
// it.
func TestAudit_RecordsRejectedCalls(t *testing.T) {
	var got []audit.Rejection
	s := New(Config{Authenticator: Keys(findKey), Rejected: func(r audit.Rejection) { got = append(got, r) }})
	denied := &authz.Error{Reason: "MISSING_SCOPE", Message: "no"}
	self := echo("a.Self")
	self = withAuth(AuthByAdapter, self)
	self.Status = func(*authz.Error) error { return status.Error(codes.NotFound, "another protocol's code") }
	self.Desc.Methods[0].Handler = func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		audit.Describe(ctx, audit.Call{Caller: "user:ann", Tenant: "_iam", Event: []byte("e")})
		return nil, denied
	}

	s.Register(echo("a.Plain"), self, echo("a.Service"))
	s.Transcode(testTranscoding)
	s.Handle(
		Handler{Pattern: "/keyed", Rule: writeRule},
		Handler{Pattern: "/self", Rule: PublicRoute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			SetError(w, denied)
			w.WriteHeader(http.StatusBadRequest)
		})},
		Handler{Pattern: "/fine", Rule: PublicRoute, Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})},
	)

	c := client(t, s)
	for _, method := range []string{"/a.Plain/Do", "/a.Self/Do"} {
		if err := c.Invoke(withKey(deadline(t), "Bearer wrong"), method, &emptypb.Empty{}, &emptypb.Empty{}); err == nil {
			t.Errorf("%s is not refused", method)
		}
	}
	for _, path := range []string{"/keyed", "/self", "/fine", "/json/do"} {
		r, err := http.Get("http://" + c.Target() + path)
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
	}

	want := []audit.Rejection{
		{Method: "a.Plain/Do", Code: "UNAUTHENTICATED", Reason: "INVALID_KEY", Message: ErrWrongKey.Message},
		{
			Method: "a.Self/Do", Code: "PERMISSION_DENIED", Reason: "MISSING_SCOPE", Message: "no",
			Call: audit.Call{Caller: "user:ann", Tenant: "_iam", Event: []byte("e")},
		},
		{Method: "/keyed", Code: "UNAUTHENTICATED", Reason: "MISSING_KEY", Message: ErrNoKey.Message},
		{Method: "/self", Code: "PERMISSION_DENIED", Reason: "MISSING_SCOPE", Message: "no"},
		{Method: "/json/", Code: "UNAUTHENTICATED", Reason: "MISSING_KEY", Message: ErrNoKey.Message},
	}
	for i := range want {
		want[i].Address = "127.0.0.1"
		if want[i].Caller == "" {
			want[i].Caller = "anonymous"
		}
	}

	for i := range got {
		if got[i].CorrelationID == "" {
			t.Errorf("%s: got no correlation ID, want one", got[i].Method)
		}
		got[i].CorrelationID = ""
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
