package guard

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/authz"
)

func TestRequestBytes_NeverMoreThanTheBound(t *testing.T) {
	b := newRequestBytes(100 << 10)
	seed := rand.Uint64()
	t.Log("seed", seed)
	var wg sync.WaitGroup
	for i := range 8 {
		r := rand.New(rand.NewPCG(seed, uint64(i)))
		wg.Go(func() {
			for range 2000 {
				n := b.weight(r.IntN(150 << 10))
				if r.IntN(2) == 0 {
					if err := b.await(t.Context(), n, time.Minute); err != nil {
						t.Error(err)
						return
					}
				} else if !b.take(t.Context(), n) {
					continue
				}
				if held := b.held.Load(); held > b.most {
					t.Errorf("%d of %d bytes", held, b.most)
				}
				b.give(t.Context(), n)
			}
		})
	}
	wg.Wait()
	if b.held.Load() != 0 || b.waiting.Load() != 0 {
		t.Errorf("%d bytes are held, %d wait", b.held.Load(), b.waiting.Load())
	}
}

// TestRequestBytes_LeaverLetsThoseBehindItThrough: a large request that gives up
// waiting must not leave a small one behind.
func TestRequestBytes_LeaverLetsThoseBehindItThrough(t *testing.T) {
	b := newRequestBytes(100)
	b.take(t.Context(), 60)
	large, give := context.WithCancel(t.Context())
	gaveUp, served := make(chan error), make(chan error)
	go func() { gaveUp <- b.await(large, 80, time.Minute) }()
	for b.waiting.Load() < 1 {
		<-time.After(time.Millisecond)
	}
	go func() { served <- b.await(t.Context(), 30, time.Minute) }()
	for b.waiting.Load() < 2 {
		<-time.After(time.Millisecond)
	}
	give()
	if err := <-gaveUp; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	if err := <-served; err != nil || b.held.Load() != 90 {
		t.Errorf("%v, %d bytes are held", err, b.held.Load())
	}
	var e *authz.Error
	if err := b.await(t.Context(), 80, time.Millisecond); !errors.As(err, &e) || e.Reason != "TOO_MANY_BYTES" {
		t.Errorf("without patience: %v", err)
	}
}

func TestRequestBytes_OneCallerLeavesSomeForOthers(t *testing.T) {
	b, greedy := newRequestBytes(100), authz.WithRights(t.Context(), &authz.Rights{})
	if !b.take(greedy, 70) || b.take(greedy, 10) {
		t.Error("a caller must get three quarters of the bytes, not more")
	}
	served := make(chan error)
	go func() { served <- b.await(greedy, 10, time.Minute) }()
	for b.waiting.Load() == 0 {
		<-time.After(time.Millisecond)
	}
	if err := b.await(t.Context(), 20, time.Minute); err != nil {
		t.Errorf("another caller: %v", err)
	}
	b.give(greedy, 70)
	if err := <-served; err != nil || b.held.Load() != 30 {
		t.Errorf("%v, %d bytes are held", err, b.held.Load())
	}
}

// memoryStream receives messages of given sizes.
type memoryStream struct {
	grpc.ServerStream
	sizes []int
}

func (s *memoryStream) RecvMsg(m any) error {
	if len(s.sizes) == 0 {
		return io.EOF
	}
	in := m.(*incoming)
	n := in.bytes.weight(s.sizes[0])
	s.sizes = s.sizes[1:]
	if in.refused = in.admit(n); in.refused == nil {
		in.held = n
	}
	return nil
}

func (s *memoryStream) SendMsg(any) error { return nil }

// TestCountedStream_HoldsAMessageUntilItIsAnswered, whether in one message or in
// several.
func TestCountedStream_HoldsAMessageUntilItIsAnswered(t *testing.T) {
	b := newRequestBytes(1 << 20)
	s := newCountedStream(&memoryStream{sizes: []int{10_000, 100, 20_000, 40_000, 80_000}}, t.Context(), b, time.Minute)
	step := func(what string, f func(any) error, want int64) {
		t.Helper()
		if err := f(nil); err != nil {
			t.Fatal(err)
		}
		if got := b.held.Load(); got != want {
			t.Errorf("%s: %d bytes are held, want %d", what, got, want)
		}
	}
	step("first", s.RecvMsg, 10_000)
	step("answered", s.SendMsg, 0)
	step("answered again", s.SendMsg, 0)
	step("a small one", s.RecvMsg, 0)
	step("third", s.RecvMsg, 20_000)
	step("fourth", s.RecvMsg, 60_000)
	step("the small one is answered", s.SendMsg, 60_000)
	step("the third is answered", s.SendMsg, 40_000)
	step("fifth", s.RecvMsg, 120_000)
	s.end()
	if got := b.held.Load(); got != 0 {
		t.Errorf("%d bytes are held after the end", got)
	}
}
