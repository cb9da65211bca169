package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/tenantname"
)

// requester applies writes with request IDs to a store that keeps few outcomes.
type requester struct {
	t     *testing.T
	store *Store
	now   time.Duration
	// jumped is how far now is ahead of the watermark.
	jumped time.Duration
	ids    uint64
}

const fewRequests = 100

func newRequester(t *testing.T, tenants ...string) *requester {
	r := &requester{t: t, store: New(Options{MaxRequests: fewRequests}), now: time.Hour}
	for _, name := range tenants {
		r.apply(Command{Kind: KindCreateTenant, Tenant: name})
	}
	return r
}

func (r *requester) apply(c Command) Outcome {
	c.Time = int64(r.now)
	c.Watermark.Time = int64(r.now - r.jumped)
	return apply(r.t, r.store, r.store.Revision()+1, c)[0]
}

// request returns a write with a new ID that was created at the given time.
func (r *requester) request(tenant string, created time.Duration) Command {
	r.ids++
	return Command{Kind: KindWrite, Tenant: tenant, Actor: "app", RequestID: uuid7(int64(created), r.ids)}
}

// restart replaces the store by a copy from a snapshot.
func (r *requester) restart() {
	r.t.Helper()
	_, before := r.store.Hash()
	r.store = restored(r.t, r.store)
	r.store.opts.MaxRequests = fewRequests
	if _, after := r.store.Hash(); after != before {
		r.t.Fatalf("got the hash %x after a restore, want %x", after, before)
	}
	if err := r.store.Verify(); err != nil {
		r.t.Fatal(err)
	}
}

func TestRequests_AFloodShortensOnlyItsOwnWindow(t *testing.T) {
	r := newRequester(t, "bank", "shop")
	var kept []Command
	for range fewRequests/2 - 1 {
		kept = append(kept, r.request("bank", r.now-5*time.Minute))
		r.apply(kept[len(kept)-1])
	}
	first := r.request("shop", r.now)
	r.apply(first)
	for range 3 * fewRequests {
		r.now += 100 * time.Millisecond
		// The IDs are dated in the future, so a floor shared by all tenants would reject even the new IDs of
		// other tenants.
		r.apply(r.request("shop", r.now+requestSkew))
		if got := r.store.Stats().Requests; got > len(kept)+fewRequests {
			t.Fatalf("got %d outcomes, want at most %d", got, len(kept)+fewRequests)
		}
	}
	r.restart()
	for _, c := range kept {
		if out := r.apply(c); !out.Replayed {
			t.Fatalf("a retry in the other tenant: got %+v, want the stored outcome", out)
		}
	}
	if out := r.apply(r.request("bank", r.now-9*time.Minute)); out.Code != OK {
		t.Errorf("a new ID in the other tenant: got %+v, want OK", out)
	}
	if out := r.apply(first); out.Code != CodeRequestTooOld {
		t.Errorf("a retry whose outcome was dropped: got %+v, want CodeRequestTooOld", out)
	}
}

func TestRequests_ReplaceOlderOnesIfTheCommandSaysSo(t *testing.T) {
	r := newRequester(t, "shop")
	r.store.opts.MaxRequests = maxRequests
	var all []Command
	for range 4 * minRequests {
		r.now += 50 * time.Millisecond
		c := r.request("shop", r.now)
		c.ForgetsRequests = true
		if out := r.apply(c); out.Code != OK {
			t.Fatalf("a new ID: got %+v, want OK", out)
		}
		all = append(all, c)
	}
	r.restart()
	if got := r.store.Stats().Requests; got != minRequests {
		t.Errorf("got %d outcomes, want %d", got, minRequests)
	}
	for i, c := range all {
		isKept := i >= len(all)-minRequests
		if out := r.apply(c); out.Replayed != isKept || (out.Code == CodeRequestTooOld) == isKept {
			t.Fatalf("retry %d: got %+v, want a replay of the newest IDs, and CodeRequestTooOld for the others", i, out)
		}
	}
}

func TestRequests_WithLongDetailsReplaceSeveralOlderOnes(t *testing.T) {
	r := newRequester(t, "shop")
	r.store.opts.MaxRequests = maxRequests
	for range 20 * minRequests {
		r.apply(r.request("shop", r.now))
	}
	before := r.store.Size()
	for range minRequests {
		r.now += time.Millisecond
		c := r.request("shop", r.now)
		c.Updates = write(t, OpDelete, fmt.Sprintf("doc:%01000d#viewer@user:ann", 0)).Updates
		c.ForgetsRequests, c.RejectAbsent = true, true
		if out := r.apply(c); out.Code != CodeAbsent {
			t.Fatalf("got %+v, want CodeAbsent", out)
		}
	}
	if got := r.store.Size(); got > before {
		t.Errorf("got %d bytes, want at most the earlier %d", got, before)
	}
}

func TestRequests_EndWithTheirTenantOrTheirWindow(t *testing.T) {
	r := newRequester(t, "deleted", "idle", tenantname.Name("opened").Restoring())
	for _, name := range []string{"deleted", "idle", tenantname.Name("opened").Restoring(), "unknown"} {
		r.apply(r.request(name, r.now))
	}
	r.apply(Command{Kind: KindDeleteTenant, Tenant: "deleted"})
	r.apply(Command{Kind: KindOpenTenant, Tenant: "opened"})
	if got := r.store.Stats().Requests; got != 1 {
		t.Errorf("got %d outcomes, want only that of the idle tenant", got)
	}
	r.now += RequestWindow + requestPeriod
	r.apply(Command{Kind: KindWrite, Tenant: "opened"})
	if got := r.store.Stats().Requests; got != 0 {
		t.Errorf("got %d outcomes after the window, want none", got)
	}
}

func TestRequests_FromAClockJumpDoNotDisplaceLaterOnes(t *testing.T) {
	r := newRequester(t, "shop")
	r.now, r.jumped = r.now+testYear, testYear
	for i := range 3 * fewRequests {
		r.apply(r.request("shop", r.now+time.Duration(i)*150*time.Millisecond))
	}
	r.now, r.jumped = r.now-testYear, 0
	r.apply(r.request("shop", r.now))
	r.restart()
	r.now += requestSkew + time.Second
	for i := range fewRequests {
		c := r.request("shop", r.now)
		c.Time = int64(r.now)
		outs := apply(t, r.store, r.store.Revision()+1, c, c)
		if outs[0].Code != OK || !outs[1].Replayed {
			t.Fatalf("request %d and its retry: got %+v, want OK and a replay", i, outs)
		}
	}
}
