package iam

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
)

// callers runs do with n concurrent callers and reports the total calls per second.
func callers(b *testing.B, s *testIAM, n int, do func(ctx context.Context, call *Call, i int64) error) {
	var next atomic.Int64
	b.SetParallelism(n) // multiplied by GOMAXPROCS
	b.RunParallel(func(pb *testing.PB) {
		call := *s.owner
		for pb.Next() {
			if err := do(b.Context(), &call, next.Add(1)); err != nil {
				b.Error(err)
				return
			}
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
}

// BenchmarkRate measures how fast one node issues tokens and makes changes, with a disk sync for
// every change. The clients share the node's processors.
func BenchmarkRate(b *testing.B) {
	s := newTestIAM(b)
	jwt := s.assertion(s.KeyID, s.AccountID, rootKeys())
	var names atomic.Int64
	works := []struct {
		name string
		do   func(ctx context.Context, call *Call, i int64) error
	}{
		{"CreateToken", func(ctx context.Context, call *Call, _ int64) error {
			_, _, _, err := s.CreateToken(ctx, call, jwt)
			return err
		}},
		{"Impersonate", func(ctx context.Context, call *Call, _ int64) error {
			_, _, _, err := s.CreateTokenFor(ctx, call, s.AccountID)
			return err
		}},
		{"CreateAccount", func(ctx context.Context, call *Call, _ int64) error {
			return second(s.CreateAccount(ctx, call, s.FolderID, About{Name: fmt.Sprint("n", names.Add(1))}, 0))
		}},
		{"UpdateBindings", func(ctx context.Context, call *Call, i int64) error {
			on := s.folder()
			if i%2 == 0 {
				on = s.cloud()
			}
			return second(s.UpdateBindings(ctx, call, on, []BindingDelta{{Binding: Binding{RoleID: "viewer", Subject: s.root()}, Remove: i%4 < 2}}))
		}},
	}
	for _, w := range works {
		for _, n := range []int{1, 32} {
			b.Run(fmt.Sprintf("%s/%d", w.name, n), func(b *testing.B) {
				callers(b, s, n, w.do)
			})
		}
	}
}

// BenchmarkQuota lets 64 callers create accounts in one cloud, without and with a quota limit.
func BenchmarkQuota(b *testing.B) {
	for _, limit := range []*int64{nil, new(int64(maxQuotaLimit))} {
		b.Run(fmt.Sprintf("limited=%v", limit != nil), func(b *testing.B) {
			s := newTestIAM(b)
			s.done(s.SetQuotaLimit(b.Context(), s.owner, s.cloud(), "iam.serviceAccounts.count", limit))
			callers(b, s, 64/runtime.GOMAXPROCS(0), func(ctx context.Context, call *Call, i int64) error {
				return second(s.CreateAccount(ctx, call, s.FolderID, About{Name: fmt.Sprint("n", i)}, 0))
			})
		})
	}
}
