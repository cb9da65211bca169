package client

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
	"github.com/pemba-authz/pemba/tuple"
)

func filter(t testing.TB, text string) tuple.Filter {
	t.Helper()
	f, err := tuple.ParseFilter(text)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// writes records the request IDs of the writes that fake servers receive, and responds as the test directs.
type writes struct {
	mu  sync.Mutex
	ids []string
}

func (w *writes) fake(respond func(ctx context.Context, n int) error) *fake {
	return &fake{check: allow, write: func(ctx context.Context, r *pb.WriteRequest) (*pb.WriteResponse, error) {
		w.mu.Lock()
		w.ids = append(w.ids, r.GetRequestId())
		n := len(w.ids)
		w.mu.Unlock()
		return &pb.WriteResponse{ConsistencyToken: "t"}, respond(ctx, n)
	}}
}

// same fails the test unless exactly n writes arrived, all with the same request ID.
func (w *writes) same(t *testing.T, n int) {
	t.Helper()
	if len(w.ids) != n {
		t.Fatalf("%d writes came, want %d", len(w.ids), n)
	}
	for _, id := range w.ids {
		if id != w.ids[0] || id == "" {
			t.Errorf("the request ids are %v", w.ids)
		}
	}
}

var one = WriteRequest{Touch: []tuple.Tuple{{
	Object: tuple.Object{Type: "doc", ID: "a"}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: "ann"},
}}}

func TestWrite_RetriesAnUnknownOutcomeWithTheSameID(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		var w writes
		f := w.fake(func(_ context.Context, n int) error {
			switch n {
			case 1:
				return reject(codes.Unknown, ReasonUnknownOutcome, "again")
			case 2:
				return reject(codes.Unavailable, "NO_LEADER", "again")
			}
			return nil
		})
		c := dial(t, Config{Addrs: []string{f.serve(t)}})
		if result, err := c.Write(within(t, 10*time.Second), one); err != nil || result.ConsistencyToken != "t" {
			t.Errorf("got %q, %v; want the token t", result.ConsistencyToken, err)
		}
		w.same(t, 3)
	})
}

// A write succeeds although the leader hangs, because the other nodes elect a new leader.
func TestWrite_AServerThatHangsLeavesTimeForTheOthers(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		var w writes
		hang := w.fake(func(ctx context.Context, _ int) error { <-ctx.Done(); return ctx.Err() })
		good := w.fake(func(_ context.Context, n int) error {
			if n == 1 {
				return reject(codes.Unknown, ReasonUnknownOutcome, "again")
			}
			return nil
		})
		c := dial(t, Config{Addrs: []string{good.serve(t), hang.serve(t)}}).startAt(0)
		awaitReady(t, c)
		if _, err := c.Write(within(t, 5*time.Second), one); err != nil {
			t.Errorf("got %v", err)
		}
		w.same(t, 3)
	})
}

// The number of addresses does not shorten the time for a server that is only slow.
func TestWrite_WaitsForASlowServerOfMany(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		var w writes
		slow := func(ctx context.Context, _ int) error {
			select {
			case <-time.After(400 * time.Millisecond):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		var addrs []string
		for range 5 {
			addrs = append(addrs, w.fake(slow).serve(t))
		}
		c := dial(t, Config{Addrs: addrs})
		awaitReady(t, c)
		if _, err := c.Write(within(t, time.Second), one); err != nil {
			t.Errorf("got %v", err)
		}
		w.same(t, 1)
	})
}

func TestWrite_SaysWhenItMayHaveHappened(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		var w writes
		f := w.fake(nil)
		var server *grpc.Server
		ready := make(chan struct{})
		f.write = func(ctx context.Context, _ *pb.WriteRequest) (*pb.WriteResponse, error) {
			<-ready
			go server.Stop() // cuts the connection and frees the port
			<-ctx.Done()
			return nil, ctx.Err()
		}
		addr, s := f.server(t)
		server = s
		close(ready)
		c := dial(t, Config{Addrs: []string{addr}})
		_, err := c.Write(within(t, 500*time.Millisecond), one)
		var e *Error
		if !errors.As(err, &e) || e.Reason != ReasonUnknownOutcome || e.Code != codes.Unknown || !strings.Contains(e.Fix, "request ID") {
			t.Errorf("got %#v", err)
		}
	})
}

func TestWrite_OutcomeIsKnownIfItWasNeverSent(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		addr, s := (&fake{}).server(t)
		s.Stop()
		c := dial(t, Config{Addrs: []string{addr, addr}})
		_, err := c.Write(within(t, 300*time.Millisecond), one)
		if ReasonOf(err) == ReasonUnknownOutcome || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	})
}

func TestWrite_OutcomeStaysUnknownAfterARejection(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		for reason, want := range map[Reason]Reason{
			"PRECONDITION_FAILED": "PRECONDITION_FAILED", // The server has looked up the request ID first.
			"SCHEMA_NOT_FOUND":    ReasonUnknownOutcome,  // The server reports this before it looks up the request ID.
		} {
			var w writes
			f := w.fake(func(_ context.Context, n int) error {
				if n == 1 {
					return reject(codes.Unknown, ReasonUnknownOutcome, "again")
				}
				return reject(codes.FailedPrecondition, reason, "no")
			})
			c := dial(t, Config{Addrs: []string{f.serve(t)}})
			if _, err := c.Write(within(t, 10*time.Second), one); ReasonOf(err) != want {
				t.Errorf("%s: %v", reason, err)
			}
		}
	})
}

func TestWrite_DoesNotRetryARejection(t *testing.T) {
	var w writes
	f := w.fake(func(context.Context, int) error { return reject(codes.InvalidArgument, "SCHEMA_VIOLATION", "fix it") })
	c := dial(t, Config{Addrs: []string{f.serve(t), f.serve(t)}})
	if _, err := c.Write(t.Context(), one); ReasonOf(err) != "SCHEMA_VIOLATION" {
		t.Errorf("got %v", err)
	}
	w.same(t, 1)
}

func TestWrite_KeepsAnIDThatMayHaveBeenUsed(t *testing.T) {
	lost, rejected := status.Error(codes.Unavailable, "the connection is lost"), timeRejection(time.Now().Add(time.Hour))
	for name, tc := range map[string]struct {
		id        string
		responses []error
		want      Reason
	}{
		"after an unknown outcome": {responses: []error{lost, rejected}, want: ReasonUnknownOutcome},
		"the caller's own ID":      {id: newRequestID(time.Now()), responses: []error{rejected}, want: ReasonRequestIDExpired},
	} {
		t.Run(name, func(t *testing.T) {
			ids := make(chan string, 10)
			f := &fake{write: func(_ context.Context, r *pb.WriteRequest) (*pb.WriteResponse, error) {
				ids <- r.GetRequestId()
				return nil, tc.responses[min(len(ids), len(tc.responses))-1]
			}}
			c := dial(t, Config{Addrs: []string{f.serve(t), f.serve(t)}})
			_, err := c.Write(t.Context(), WriteRequest{RequestID: tc.id, Touch: []tuple.Tuple{parse(t, "doc:a#viewer@user:ann")}})
			if e := errorOf("", err); e.Reason != tc.want || len(ids) != len(tc.responses) {
				t.Fatalf("got %v after %d attempts, want %s after %d", err, len(ids), tc.want, len(tc.responses))
			}
			for first := <-ids; len(ids) > 0; {
				if id := <-ids; id != first {
					t.Errorf("got the request ID %s, want %s again", id, first)
				}
			}
		})
	}
}

// timeRejection returns the error for an expired request ID, from a cluster whose clock shows now.
func timeRejection(now time.Time) error {
	info := &errdetails.ErrorInfo{Reason: string(ReasonRequestIDExpired), Metadata: apierr.TimeMetadata(now)}
	st, _ := status.New(codes.FailedPrecondition, "too old").WithDetails(info)
	return st.Err()
}

func TestWrite_RejectsCheckSettingsThatItCannotHonor(t *testing.T) {
	c := &Client{config: Config{Tenant: "shop"}}
	for name, test := range map[string]struct {
		check     Check
		wantField string
	}{
		"the same tenant":    {Check{Tenant: "shop", Consistency: Latest()}, ""},
		"another tenant":     {Check{Tenant: "default"}, "preconditions[1].allowed"},
		"an old revision":    {Check{Consistency: Exactly("t")}, "preconditions[1].allowed"},
		"contextual only":    {Check{ContextualRelations: []string{"group#member"}}, "preconditions[1].allowed"},
		"an invalid context": {Check{Context: map[string]any{"f": func() {}}}, "preconditions[1].allowed.context_json"},
	} {
		_, err := c.writeMessage(&WriteRequest{RequestID: "id", Preconditions: []Precondition{SchemaUnchangedSince("t")}, IfAllowed: []Check{test.check}}, nil)
		if (err == nil) != (test.wantField == "") || (err != nil && errorOf("", err).Field != test.wantField) {
			t.Errorf("%s: got %v, want the invalid field %q", name, err, test.wantField)
		}
	}
}
