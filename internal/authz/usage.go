package authz

import (
	"context"
	"sync/atomic"
)

// A Usage counts the resources that one request uses. It is safe for concurrent use.
type Usage struct{ reads atomic.Int64 }

// Reads returns the number of tuples that the request has read.
func (u *Usage) Reads() int64 { return u.reads.Load() }

type usageKey struct{}

// WithUsage returns a context whose request is counted in u.
func WithUsage(ctx context.Context, u *Usage) context.Context {
	return context.WithValue(ctx, usageKey{}, u)
}

// spendReads adds n tuple reads to the request's Usage. Every question must call it when it ends.
func spendReads(ctx context.Context, n int) {
	if u, ok := ctx.Value(usageKey{}).(*Usage); ok {
		u.reads.Add(int64(n))
	}
}
