package authz

import (
	"context"
	"sync/atomic"
)

// A Usage counts what one request uses. Safe for concurrent use.
type Usage struct{ reads atomic.Int64 }

// Reads returns the number of tuples that the request has read.
func (u *Usage) Reads() int64 { return u.reads.Load() }

type usageKey struct{}

// WithUsage returns a context whose request is counted in u.
func WithUsage(ctx context.Context, u *Usage) context.Context {
	return context.WithValue(ctx, usageKey{}, u)
}

// spendReads counts the tuples that a question has read, for its request and for the limit of
// its caller. Every question ends with it.
func spendReads(ctx context.Context, n int) {
	if r := RightsOf(ctx); r != nil && r.Reads != nil {
		r.Reads.forceTake(sinceStart(), n)
	}
	if u, ok := ctx.Value(usageKey{}).(*Usage); ok {
		u.reads.Add(int64(n))
	}
}
