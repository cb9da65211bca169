package guard

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func newTestSlowLog(limit time.Duration) (*slowLog, *bytes.Buffer) {
	var out bytes.Buffer
	return newSlowLog(slog.New(slog.NewJSONHandler(&out, nil)), limit), &out
}

// observeOneSecond reports a request that took a second, and whose messages named the given tenants.
func observeOneSecond(ctx context.Context, l *slowLog, code codes.Code, tenants ...string) {
	_, o := (&Server{slowLog: l}).ObserveItem(ctx, "a.Service/Do", "")
	for _, tenant := range tenants {
		o.setTenant(tenant)
	}
	o.begun = o.begun.Add(-time.Second)
	o.EndItem("a.Service/Do", code, "")
}

func TestSlowLog_LogsCallerMethodAndTenant(t *testing.T) {
	l, out := newTestSlowLog(1)
	byKey := &call{pool: &pool{}, caller: authz.Caller{Name: "shop", Credential: CredentialKey}, lazyDeadline: lazyDeadline{Context: t.Context()}}
	observeOneSecond(byKey, l, codes.NotFound, "shop", "other")
	ctx := audit.WithCall(t.Context())
	audit.Describe(ctx, audit.Call{Caller: "user:ann", Tenant: "_iam"})
	observeOneSecond(ctx, l, codes.OK, "")
	if n := bytes.Count(out.Bytes(), []byte("\n")); n != 2 {
		t.Errorf("got %d lines, want 2", n)
	}
	for lines := json.NewDecoder(out); lines.More(); {
		var got struct {
			Method, Code, Caller, Tenant string
			Took                         int64
		}
		if err := lines.Decode(&got); err != nil {
			t.Fatal(err)
		}
		want := []string{"key shop shop NotFound", "user:ann _iam OK"}
		if got.Method != "a.Service/Do" || got.Took <= 0 || !slices.Contains(want, got.Caller+" "+got.Tenant+" "+got.Code) {
			t.Errorf("got %+v, want the method, a duration, and one of %q as caller, tenant and code", got, want)
		}
	}
}

func TestMethod_FindsTheTenant(t *testing.T) {
	path, err := findField("pemba.v1.PermissionService.Explain", "check.tenant")
	if err != nil {
		t.Fatal(err)
	}
	for want, request := range map[string]*pembav1.ExplainRequest{"default": {}, "shop": {Check: &pembav1.CheckRequest{Tenant: "shop"}}} {
		if got := (&method{tenantPath: path}).tenantOf(request); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSlowLog_OmitsFastRequests(t *testing.T) {
	l, out := newTestSlowLog(time.Hour)
	observeOneSecond(t.Context(), l, codes.OK)
	if out.Len() > 0 {
		t.Error(out)
	}
	if off, _ := newTestSlowLog(0); off != nil {
		t.Error("a limit of 0 makes a log, want nil")
	}
}

func TestSlowLog_IsBounded(t *testing.T) {
	l, _ := newTestSlowLog(1)
	now := time.Now()
	for i := range 3 * slowLines {
		if omitted, ok := l.allowLine(now); ok != (i < slowLines) || omitted != 0 {
			t.Fatalf("line %d: got %v with %d omitted, want %v with 0", i, ok, omitted, i < slowLines)
		}
	}
	if omitted, ok := l.allowLine(now.Add(slowPeriod)); !ok || omitted != 2*slowLines {
		t.Errorf("first line of the next period: got %v with %d omitted, want true with %d", ok, omitted, 2*slowLines)
	}
	if omitted, ok := l.allowLine(now.Add(slowPeriod)); !ok || omitted != 0 {
		t.Errorf("second line of the next period: got %v with %d omitted, want true with 0", ok, omitted)
	}
}
