package cluster

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// sharedLimit is the memory limit of a sharedStore.
const sharedLimit = 16 << 20

// One owner can fill these fractions of the limit, first with grants and then with revocations.
const (
	afterGrants = fullMemory * 15 / 16
	afterBans   = afterGrants + afterGrants/32
)

// A sharedStore is a node with little memory, which several owners fill. Virtual time stands still while they
// write, so the leader cannot rely on its periodic memory measurement.
type sharedStore struct {
	t *testing.T
	*Node
	written int
	// limit is the limit of every owner, or 0.
	limit int64
}

func withSharedStore(t *testing.T, test func(s *sharedStore)) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := gated(t, func(c *Config) {
			c.MemoryLimit = sharedLimit
			c.MemoryUsed = func(bool) int64 { return 0 }
			c.stateSize = (*store.Store).Size
		})
		synctest.Wait()
		test(&sharedStore{t: t, Node: n})
		closed(t, n)
	})
}

// create creates a tenant with a little data.
func (s *sharedStore) create(tenant string) {
	propose(s.t, s.Node, store.Command{Kind: store.KindCreateTenant, Tenant: tenant, Records: []store.RecordUpdate{{Key: "k"}}})
}

// command returns a write of new tuples, of about a kilobyte each.
func (s *sharedStore) command(owner work.Owner, tuples int, revokes bool) store.Command {
	c := store.Command{Kind: store.KindWrite, Tenant: owner.Name, Revokes: revokes, Limit: s.limit}
	if owner.Kind == work.KindOrganization {
		c.Tenant, c.Organization = "_iam", owner.Name
	}
	for range tuples {
		s.written++
		object := tuple.Object{Type: "doc", ID: fmt.Sprintf("%0900d", s.written)}
		c.Updates = append(c.Updates, store.Update{Op: store.OpTouch, Tuple: tuple.Tuple{Object: object, Relation: "r", Subject: tuple.Subject{Type: "u", ID: "a"}}})
	}
	return c
}

// try proposes c, and returns the leader's rejection or nil.
func (s *sharedStore) try(c store.Command) *commitlog.StoreFullError {
	out, err := s.Propose(s.t.Context(), c)
	full, isFull := errors.AsType[*commitlog.StoreFullError](err)
	if !isFull && (err != nil || out.Err() != nil) {
		s.t.Errorf("got %v and %v, want success or a full store", err, out.Err())
	}
	return full
}

// fill writes until the leader rejects a write, and returns that error.
func (s *sharedStore) fill(owner work.Owner, revokes bool) *commitlog.StoreFullError {
	for _, tuples := range []int{50, 1} {
		for s.store.Size() < 2*sharedLimit && s.try(s.command(owner, tuples, revokes)) == nil {
		}
	}
	full := s.try(s.command(owner, 1, revokes))
	if full == nil {
		s.t.Fatalf("%s has written %d bytes, want a refusal", owner, s.store.Size())
	}
	return full
}

// wantFilled checks what fraction of the memory limit is in use.
func (s *sharedStore) wantFilled(what string, want float64) {
	s.t.Helper()
	if got := float64(s.store.Size()) / sharedLimit; got < want-0.012 || got > want+0.012 {
		s.t.Errorf("%s: got %.3f of the memory in use, want %.3f", what, got, want)
	}
}

func (s *sharedStore) wantAvailable(owner work.Owner, revokes bool) {
	s.t.Helper()
	if full := s.try(s.command(owner, 1, revokes)); full != nil {
		s.t.Errorf("%s, with Revokes %v: got %v, want success", owner, revokes, full)
	}
}

var hog, bank = work.Tenant("hog"), work.Tenant("bank")

func TestMemory_ASingleOwnerCanUseAlmostAll(t *testing.T) {
	withSharedStore(t, func(s *sharedStore) {
		s.create("hog")
		_ = s.fill(hog, false)
		s.wantFilled("grants", afterGrants)
		_ = s.fill(hog, true)
		s.wantFilled("bans", afterBans)
	})
}

func TestMemory_OneOwnerLeavesCapacityForOthers(t *testing.T) {
	organization := work.Organization
	for _, owners := range [][3]work.Owner{{hog, bank, organization("small")}, {organization("large"), organization("small"), bank}} {
		withSharedStore(t, func(s *sharedStore) {
			large, second, third := owners[0], owners[1], owners[2]
			for _, tenant := range []string{"hog", "bank", "_iam"} {
				s.create(tenant)
			}
			s.wantAvailable(organization("small"), false)
			full := s.fill(large, false)
			s.wantFilled("grants", afterGrants)
			if text := full.Error(); !strings.Contains(text, large.String()) || !strings.Contains(text, "share") || !strings.Contains(text, "--memory-limit") {
				t.Errorf("got %q, want the owner, its share and the flag", text)
			}
			_ = s.fill(large, true)
			s.wantFilled("bans", afterBans)
			s.wantAvailable(second, false)
			s.wantAvailable(third, false)

			// Even two owners cannot prevent the revocations of a third.
			_ = s.fill(second, false)
			_ = s.fill(second, true)
			s.wantAvailable(third, true)
		})
	}
}

func TestMemory_ANewLeaderDoesNotRenewTheReserve(t *testing.T) {
	withSharedStore(t, func(s *sharedStore) {
		s.create("hog")
		s.create("bank")
		changeLeaderAndBan := func() {
			// A new leader does not know what earlier leaders have admitted.
			s.memory.ledger = admission.Ledger{Store: s.store, Measure: s.memory.measureFullest}
			_ = s.fill(hog, true)
		}
		_ = s.fill(hog, false)
		for range 10 {
			changeLeaderAndBan()
		}
		s.wantFilled("bans under many leaders", afterBans)
		for range 20 {
			changeLeaderAndBan()
		}
		s.wantAvailable(bank, false)
		s.wantAvailable(bank, true)
	})
}

func TestMemory_BansLeaveCapacityForGrantsInAHalfFullStore(t *testing.T) {
	withSharedStore(t, func(s *sharedStore) {
		for _, tenant := range []string{"hog", "bank", "shop"} {
			s.create(tenant)
		}
		for s.store.Size() < sharedLimit*4/10 {
			_ = s.try(s.command(work.Tenant("shop"), 50, false))
		}
		_ = s.fill(hog, false)
		for range 3 {
			s.memory.ledger = admission.Ledger{Store: s.store, Measure: s.memory.measureFullest}
			_ = s.fill(hog, true)
		}
		s.wantAvailable(bank, false)
	})
}

// One write can add a sixth of a tenant's size, if it makes many tuple sets outgrow their pages.
func TestMemory_AnOwnerFarAboveItsShareCanRevokeAndBlocksNobody(t *testing.T) {
	withSharedStore(t, func(s *sharedStore) {
		s.create("hog")
		s.create("bank")
		_ = s.fill(hog, false)
		underestimated := s.command(hog, 1500, false)
		underestimated.IsExempt = true
		propose(s.t, s.Node, underestimated)
		s.memory.ledger.Expire()
		s.wantAvailable(hog, true)
		s.wantAvailable(bank, false)
	})
}

func TestMemory_ASmallOwnerCannotBlockTheRevocationsOfALargeOne(t *testing.T) {
	withSharedStore(t, func(s *sharedStore) {
		s.create("hog")
		s.create("bank")
		_ = s.try(s.command(hog, 200, false))
		_ = s.fill(bank, false)
		_ = s.fill(hog, false)
		_ = s.fill(hog, true)
		s.wantAvailable(bank, true)
	})
}

// Deletions free no memory immediately: the tuples stay in the history, and the outcome of each request ID is
// stored.
func TestMemory_DeletionsDoNotRenewTheReserve(t *testing.T) {
	withSharedStore(t, func(s *sharedStore) {
		s.create("hog")
		s.create("bank")
		_ = s.fill(hog, false)
		bans := s.command(hog, 20, true)
		deletion := store.Command{Kind: store.KindWrite, Tenant: hog.Name}
		for _, u := range bans.Updates {
			deletion.Updates = append(deletion.Updates, store.Update{Op: store.OpDelete, Tuple: u.Tuple})
		}
		for s.store.Size() < sharedLimit && s.try(bans) == nil {
			propose(s.t, s.Node, deletion)
		}
		repeatable := store.Command{Kind: store.KindWrite, Tenant: hog.Name, Updates: deletion.Updates[:1]}
		for i := 0; s.store.Size() < sharedLimit; i++ {
			ms := s.Now().UnixMilli()
			repeatable.RequestID = fmt.Sprintf("%08x-%04x-7000-8000-%012d", ms>>16, ms&0xffff, i)
			if s.try(repeatable) != nil {
				break
			}
		}
		s.wantFilled("rewritten bans", afterBans)
		propose(s.t, s.Node, deletion)
		s.wantAvailable(bank, false)
	})
}

func TestMemory_ManyTenantsWithLimitsLeaveCapacityForOthers(t *testing.T) {
	withSharedStore(t, func(s *sharedStore) {
		s.create("bank")
		_ = s.try(s.command(bank, 500, false))
		s.limit = 128 << 10
		var many []work.Owner
		for i := range 40 {
			many = append(many, work.Tenant(fmt.Sprint("t", i)))
			s.create(many[i].Name)
		}
		for _, owner := range many {
			_ = s.fill(owner, false)
		}
		for _, owner := range many {
			_ = s.fill(owner, true)
		}
		s.limit = 0
		s.wantAvailable(bank, false)
		s.wantAvailable(bank, true)
	})
}

func TestMemory_WritesInFlightCount(t *testing.T) {
	withSharedStore(t, func(s *sharedStore) {
		s.create("hog")
		s.create("bank")
		var writers sync.WaitGroup
		for range 8 {
			// An owner's share of the queue holds three of these commands.
			for range 3 {
				c := s.command(hog, 1000, false)
				writers.Go(func() { _ = s.try(c) })
			}
			writers.Wait()
		}
		if got := float64(s.store.Size()) / sharedLimit; got > afterGrants || got < 0.3 {
			t.Errorf("got %.3f of the memory in use, want 0.3 to %.3f", got, afterGrants)
		}
	})
}

// Tuples with new shapes on crowded objects take many times their estimate.
func TestMemory_UnderestimatedWritesDoNotOverfillTheStore(t *testing.T) {
	withSharedStore(t, func(s *sharedStore) {
		s.create("hog")
		for isFull := false; !isFull && s.store.Size() < sharedLimit; {
			c := s.command(hog, 100, false)
			for i := range c.Updates {
				c.Updates[i].Tuple.Object.ID = "a"
				c.Updates[i].Tuple.Relation = fmt.Sprint("r", s.written+i)
			}
			isFull = s.try(c) != nil
		}
		if got := float64(s.store.Size()) / sharedLimit; got < afterGrants*0.98 || got > fullMemory {
			t.Errorf("got %.3f of the memory in use, want about %.3f", got, afterGrants)
		}
	})
}
