package guard

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/internal/audit"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func slowTest(limit time.Duration) (*SlowLog, *bytes.Buffer) {
	var out bytes.Buffer
	return newSlowLog(slog.New(slog.NewJSONHandler(&out, nil)), limit, func(context.Context) string { return "key shop" }), &out
}

func TestSlowLog_SaysWhoAskedWhat(t *testing.T) {
	l, out := slowTest(1)
	_, c := l.Begin(t.Context())
	c.Received(&pembav1.CheckRequest{Tenant: "shop"})
	c.Received(&pembav1.CheckRequest{Tenant: "other"})
	c.End(t.Context(), "a.Service/Do", codes.NotFound)
	ctx, c := l.Begin(audit.WithCall(t.Context()))
	audit.Describe(ctx, audit.Call{Caller: "user:ann", Tenant: "_iam"})
	c.Received("a message without a tenant")
	c.End(ctx, "a.Service/Do", codes.OK)
	if n := bytes.Count(out.Bytes(), []byte("\n")); n != 2 {
		t.Errorf("%d lines", n)
	}
	for lines := json.NewDecoder(out); lines.More(); {
		var got struct {
			Method, Code, Caller, Tenant string
			Read                         int `json:"tuples_read"`
			Took                         int64
		}
		if err := lines.Decode(&got); err != nil {
			t.Fatal(err)
		}
		if got.Method != "a.Service/Do" || got.Took <= 0 || got.Caller+" "+got.Tenant+" "+got.Code != "key shop shop NotFound" && got.Caller+" "+got.Tenant+" "+got.Code != "user:ann _iam OK" {
			t.Errorf("got %+v", got)
		}
	}
}

func TestSlowLog_NamesTheTenant(t *testing.T) {
	for _, c := range []struct {
		message any
		want    string
	}{
		{&pembav1.CheckRequest{}, "default"},
		{&pembav1.CreateTenantRequest{Name: "shop"}, "shop"},
		{&pembav1.DeleteTenantRequest{Name: "shop"}, "shop"},
		{&pembav1.ReadAuditTrailRequest{}, ""}, // of all tenants
	} {
		l, out := slowTest(1)
		_, call := l.Begin(t.Context())
		call.Received(c.message)
		call.End(t.Context(), "a.Service/Do", codes.OK)
		var got struct{ Tenant string }
		if err := json.Unmarshal(out.Bytes(), &got); err != nil || got.Tenant != c.want {
			t.Errorf("%T: tenant %q (%v), want %q", c.message, got.Tenant, err, c.want)
		}
	}
}

func TestSlowLog_LeavesOutQuickRequests(t *testing.T) {
	l, out := slowTest(time.Hour)
	_, c := l.Begin(t.Context())
	c.End(t.Context(), "a.Service/Do", codes.OK)
	if out.Len() > 0 {
		t.Error(out)
	}
	if off, _ := slowTest(0); off != nil {
		t.Error("0 logs")
	}
}

func TestSlowLog_IsBounded(t *testing.T) {
	l, _ := slowTest(1)
	now := time.Now()
	for i := range 3 * slowLines {
		if omitted, ok := l.mayWrite(now); ok != (i < slowLines) || omitted != 0 {
			t.Fatalf("line %d: %v, %d omitted", i, ok, omitted)
		}
	}
	if omitted, ok := l.mayWrite(now.Add(slowPeriod)); !ok || omitted != 2*slowLines {
		t.Errorf("in the next period: %v, %d omitted", ok, omitted)
	}
	if omitted, ok := l.mayWrite(now.Add(slowPeriod)); !ok || omitted != 0 {
		t.Errorf("after that: %v, %d omitted", ok, omitted)
	}
}
