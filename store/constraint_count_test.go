package store

import (
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestApply_CountsUpToALimit(t *testing.T) {
	s := ready(t)
	rev := uint64(1)
	count := func(add int64) Outcome {
		rev++
		return apply(t, s, rev, Command{Kind: KindWrite, Tenant: "default", Counts: []Count{{"free", add, "no-limit"}, {"used", add, "limit"}}})[0]
	}
	want := func(code Code, used string) {
		t.Helper()
		v := harness.Must(s.View("default", rev))
		if got, _, _ := v.Record("used"); string(got) != used {
			t.Fatalf("used: %q, want %q", got, used)
		}
		if free, _, _ := v.Record("free"); string(free) != used {
			t.Fatalf("free: %q, want %q: a refused command has changed a counter", free, used)
		}
	}
	for _, step := range []struct {
		add  int64
		code Code
		used string
	}{{3, OK, "3"}, {2, CodeCount, "3"}, {1, OK, "4"}, {-2, OK, "2"}, {-2, OK, ""}} {
		if rev == 1 {
			rev++
			apply(t, s, rev, Command{Kind: KindWrite, Tenant: "default", Records: []RecordUpdate{{Key: "limit", Value: []byte("4")}}})
		}
		out := count(step.add)
		if value, limit, err := out.ExceededCount(); (err == nil) != (out.Code == CodeCount) || (err == nil && (value != 3 || limit != 4)) {
			t.Errorf("%v: got %d of %d and the error %v, want 3 of 4 for CodeCount and an error otherwise", out.Code, value, limit, err)
		}
		if out.Code != step.code || (out.Code == CodeCount && (out.Index != 1 || out.Detail != "3 of 4")) {
			t.Fatalf("add %d: got %+v, want %v (and for CodeCount, index 1 and \"3 of 4\")", step.add, out, step.code)
		}
		want(step.code, step.used)
	}
	// If the limit is lowered below the counter's value, increases fail but decreases succeed.
	count(4)
	rev++
	apply(t, s, rev, Command{Kind: KindWrite, Tenant: "default", Records: []RecordUpdate{{Key: "limit", Value: []byte("1")}}})
	if out := count(1); out.Code != CodeCount {
		t.Fatalf("increase: got %+v, want CodeCount", out)
	}
	if out := count(-1); out.Code != OK {
		t.Fatalf("decrease: got %+v, want OK", out)
	}
	want(OK, "3")
}
