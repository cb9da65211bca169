package native

import (
	"context"
	"fmt"
	"sync"

	"github.com/pemba-authz/pemba/internal/authz"
)

// Places limit the number of concurrent requests of a kind. A client that reads slowly can keep its
// place for a long time, so a caller with restrictions gets at most three quarters.
type places struct {
	reason, what string // of refusals
	most         int

	mu    sync.Mutex
	taken int                   // guarded by mu
	by    map[*authz.Rights]int // guarded by mu; nil = all callers without restrictions
}

func newPlaces(most int, reason, what string) *places {
	return &places{reason: reason, what: what, most: most, by: map[*authz.Rights]int{}}
}

// take takes a place for the caller of ctx, until leave is called.
func (p *places) take(ctx context.Context) (leave func(), err error) {
	caller := authz.RightsOf(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	share := max(p.most*3/4, 1)
	switch {
	case p.taken == p.most:
		return nil, p.refuse(p.most, "")
	case caller != nil && p.by[caller] == share:
		return nil, p.refuse(share, " of the caller")
	}
	p.taken++
	p.by[caller]++
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.taken--
		if p.by[caller]--; p.by[caller] == 0 {
			delete(p.by, caller)
		}
	}, nil
}

func (p *places) refuse(most int, whose string) error {
	return &authz.Error{Code: authz.ResourceExhausted, Reason: p.reason,
		Message: fmt.Sprintf("%d %s%s are open, which is the limit", most, p.what, whose), Fix: "try again later"}
}

// count returns the number of places taken.
func (p *places) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.taken
}
