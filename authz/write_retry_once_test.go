package authz

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// A hookedNode passes proposals to a function, which may call the real node.
type hookedNode struct {
	Node
	hook func(ctx context.Context, c store.Command) (store.Outcome, error)
}

func (n *hookedNode) Propose(ctx context.Context, c store.Command) (store.Outcome, error) {
	return n.hook(ctx, c)
}

// hooked returns a second service on w's node that passes each proposal to hook. Attempts count from 1.
func (w *world) hooked(hook func(attempt int, propose func() (store.Outcome, error)) (store.Outcome, error)) *Service {
	attempt := 0
	return New(&hookedNode{w.cluster, func(ctx context.Context, c store.Command) (store.Outcome, error) {
		attempt++
		return hook(attempt, func() (store.Outcome, error) { return w.cluster.Propose(ctx, c) })
	}}, w.checker, Options{})
}

var errNoLeader = fmt.Errorf("%w: %w", commitlog.ErrNotProposed, commitlog.ErrNotLeader)

func TestRetrying_WritesOnce(t *testing.T) {
	for _, when := range []string{"before the error", "late", "never"} {
		w := newWorld(t)
		var delayed func() (store.Outcome, error)
		s := w.hooked(func(attempt int, propose func() (store.Outcome, error)) (store.Outcome, error) {
			switch attempt {
			case 1:
				delayed = propose
				if when == "before the error" {
					_, _ = propose()
				}
				return store.Outcome{}, commitlog.ErrUnknownOutcome
			case 2:
				return store.Outcome{}, errNoLeader
			}
			if when == "late" {
				_, _ = delayed()
			}
			return propose()
		})
		result, err := retrying(t, s).Write(t.Context(), ann, WriteRequest{Updates: updates(t, Create, "doc:a#viewer@user:ann")})
		if err != nil || result.Counts.Created != 1 {
			t.Errorf("the first attempt takes effect %s: %+v, %v", when, result, err)
		}
	}
}

func TestRetrying_EndsBeforeTheServerDoes(t *testing.T) {
	retries, end := context.WithCancel(t.Context())
	defer end()
	s := newWorld(t).hooked(func(attempt int, propose func() (store.Outcome, error)) (store.Outcome, error) {
		end()
		if attempt == 100 {
			return propose()
		}
		return store.Outcome{}, commitlog.ErrUnknownOutcome
	})
	s.opts.Retries = retries
	if _, err := retrying(t, s).Write(t.Context(), ann, WriteRequest{Updates: updates(t, Create, "doc:a#viewer@user:ann")}); !hasReason(err, "UNKNOWN_OUTCOME") {
		t.Error(err)
	}
}

func TestRetrying_SaysWhetherTheOutcomeIsKnown(t *testing.T) {
	w := newWorld(t)
	for first, want := range map[error]apierr.Code{errNoLeader: apierr.CodeUnavailable, commitlog.ErrUnknownOutcome: apierr.CodeUnknownOutcome} {
		ctx, cancel := context.WithCancel(t.Context())
		s := w.hooked(func(attempt int, _ func() (store.Outcome, error)) (store.Outcome, error) {
			if attempt == 1 {
				return store.Outcome{}, first
			}
			cancel()
			return store.Outcome{}, errNoLeader
		})
		_, _, err := retrying(t, s).Schemas().Write(ctx, ann, WriteSchemaRequest{Source: docs + "\n"})
		if e := new(Error); !errors.As(err, &e) || e.Code() != want {
			t.Errorf("after %v: %v", first, err)
		}
		cancel()
	}
}

func TestRetrying_CreatesAndDeletesAStoreOnce(t *testing.T) {
	for _, takesEffect := range []bool{true, false} {
		w := newWorld(t)
		s := w.hooked(func(attempt int, propose func() (store.Outcome, error)) (store.Outcome, error) {
			if attempt%2 == 0 {
				return propose()
			}
			if takesEffect {
				_, _ = propose()
			}
			return store.Outcome{}, commitlog.ErrUnknownOutcome
		})
		created, err := s.OpenFGAStores().Create(t.Context(), ann, "docs")
		if stores, _, _ := s.OpenFGAStores().List(t.Context(), "", "", 10); err != nil || len(stores) != 1 || stores[0].ID != created.ID {
			t.Fatalf("the first attempt takes effect: %v; create: %v, stores %v", takesEffect, err, stores)
		}
		err = s.OpenFGAStores().Delete(t.Context(), ann, created.ID)
		if _, exists := w.cluster.Store().Tenant(created.ID); err != nil || exists {
			t.Errorf("the first attempt takes effect: %v; delete: %v", takesEffect, err)
		}
	}
}

// retrying returns the default tenant of s, configured to retry writes.
func retrying(t *testing.T, s *Service) *Tenant { return new(defaultTenant(t, s).Retrying()) }
