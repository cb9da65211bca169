package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
	"github.com/pemba-authz/pemba/tuple"
)

type userKey struct{}

func userOf(ctx context.Context) string {
	user, _ := ctx.Value(userKey{}).(string)
	return user
}

func headerOf(ctx context.Context, name string) string {
	return strings.Join(metadata.ValueFromIncomingContext(ctx, name), ",")
}

func TestMerge_KeepsCallersApart(t *testing.T) {
	for name, config := range map[string]Config{
		"authorization": {KeyFunc: func(ctx context.Context) (string, error) { return userOf(ctx), nil }},
		"x-request-id":  {Headers: func(ctx context.Context) map[string]string { return map[string]string{"X-Request-Id": userOf(ctx)} }},
	} {
		virtualnet.InVirtualTime(t, func(t *testing.T) {
			var batches atomic.Int32
			verify := func(ctx context.Context, user string) {
				if got := strings.TrimPrefix(headerOf(ctx, name), "Bearer "); got != user {
					t.Errorf("%s: got the header of %q in a check of %s", name, got, user)
				}
			}
			f := &fake{check: func(ctx context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
				verify(ctx, r.GetSubject().GetId())
				<-time.After(time.Second)
				return allow(ctx, r)
			}}
			f.batch = func(ctx context.Context, r *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
				batches.Add(1)
				reply := &pb.BatchCheckResponse{}
				for _, item := range r.GetItems() {
					verify(ctx, item.GetSubject().GetId())
					reply.Results = append(reply.Results, &pb.BatchCheckResult{Decision: pb.Decision_DECISION_ALLOWED})
				}
				return reply, nil
			}
			config.Addrs, config.Merge = []string{f.serve(t)}, MergeAlways
			c := dial(t, config)
			awaitReady(t, c)
			var running sync.WaitGroup
			for i := range 30 {
				running.Go(func() {
					user := fmt.Sprint("user", i%3)
					if _, err := c.Decide(context.WithValue(t.Context(), userKey{}, user), checkOf(t, "doc:a#view@user:"+user)); err != nil {
						t.Error(err)
					}
				})
			}
			running.Wait()
			if name == "authorization" && batches.Load() == 0 {
				t.Error("got no batch, want checks with equal keys to share calls")
			}
		})
	}
}

func TestKeyFunc_NoCallIsSentWithoutAKey(t *testing.T) {
	for name, key := range map[string]func(context.Context) (string, error){
		"an error":     func(context.Context) (string, error) { return "secret", errors.New("the vault is closed") },
		"no key":       func(context.Context) (string, error) { return "", nil },
		"a line break": func(context.Context) (string, error) { return "secret\n", nil },
	} {
		// The server has no handlers, so it panics if it gets a call.
		c := dial(t, Config{Addrs: []string{(&fake{}).serve(t)}, KeyFunc: key})
		_, checkErr := c.Decide(t.Context(), checkOf(t, "doc:a#view@user:ann"))
		_, writeErr := c.Write(t.Context(), WriteRequest{Touch: []tuple.Tuple{parse(t, "doc:a#viewer@user:ann")}})
		var listErr error
		for _, err := range c.ListObjects(t.Context(), ObjectQuery{}) {
			listErr = err
		}
		for _, err := range []error{checkErr, writeErr, listErr} {
			if status.Code(err) != codes.Unauthenticated || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: got %v, want the code Unauthenticated without the key", name, err)
			}
		}
	}
}

func TestKeyFunc_AWatchOutlivesItsKeys(t *testing.T) {
	var keys atomic.Int32
	f := &fake{watch: func(_ *pb.WatchRequest, s grpc.ServerStreamingServer[pb.WatchResponse]) error {
		// The first two keys expire after one message, and the third is rejected immediately.
		if key := headerOf(s.Context(), "authorization"); key != "Bearer 3" {
			if err := s.Send(&pb.WatchResponse{ConsistencyToken: key}); err != nil {
				return err
			}
		}
		return status.Error(codes.Unauthenticated, "the key has expired")
	}}
	c := dial(t, Config{Addrs: []string{f.serve(t)}, KeyFunc: func(context.Context) (string, error) { return fmt.Sprint(keys.Add(1)), nil }})
	var last error
	for _, err := range c.Watch(t.Context(), WatchRequest{}) {
		last = err
	}
	if keys.Load() != 3 || status.Code(last) != codes.Unauthenticated {
		t.Errorf("got %v after %d keys, want the code Unauthenticated after 3", last, keys.Load())
	}
}

func TestKeyFunc_AnImportOutlivesItsKeys(t *testing.T) {
	var durable atomic.Uint64
	// Each key expires after one batch.
	f := &fake{load: func(s grpc.BidiStreamingServer[pb.ImportRequest, pb.ImportResponse]) error {
		for range 2 {
			r, err := s.Recv()
			if err != nil {
				return err
			}
			durable.Store(max(durable.Load(), r.GetBatch().GetSequence()))
			if err := s.Send(&pb.ImportResponse{DurableSequence: durable.Load()}); err != nil {
				return err
			}
		}
		return status.Error(codes.Unauthenticated, "the key has expired")
	}}
	c := dial(t, Config{Addrs: []string{f.serve(t)}, KeyFunc: func(context.Context) (string, error) { return "key", nil }})
	batch := []tuple.Tuple{parse(t, "doc:a#viewer@user:ann")}
	result, err := InternalOf(c).Import(t.Context(), ImportRequest{ID: "i", Batches: func(context.Context, uint64) iter.Seq2[[]tuple.Tuple, error] {
		return func(yield func([]tuple.Tuple, error) bool) {
			for range 3 {
				if !yield(batch, nil) {
					return
				}
			}
		}
	}})
	if result.Durable != 3 {
		t.Errorf("got %d durable tuples and %v, want 3", result.Durable, err)
	}
}

func TestBatchParts_StayWithinTheLimits(t *testing.T) {
	large := Check{Context: map[string]any{"text": strings.Repeat("x", 60_000)}}
	for _, c := range []struct {
		queries []Check
		want    []int
	}{
		{nil, nil},
		{make([]Check, 1000), []int{1000}},
		{make([]Check, 2001), []int{1000, 1000, 1}},
		{slices.Repeat([]Check{large}, 20), []int{9, 9, 2}},
	} {
		parts, err := dial(t, Config{Addrs: []string{"127.0.0.1:1"}}).splitBatch(c.queries)
		var got []int
		for _, part := range parts {
			got = append(got, len(part.GetItems()))
		}
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%d questions: got parts of %v and %v, want %v", len(c.queries), got, err, c.want)
		}
	}
}
