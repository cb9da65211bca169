package client

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testserver"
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

func TestWrite_EnforcesItsPreconditions(t *testing.T) {
	c := open(t, Config{})
	first := touch(t, c, "doc:a#viewer@user:ann")
	for name, p := range map[string]Precondition{
		"absent": TuplesAbsent(filter(t, "doc:a")), "match": TuplesMatch(filter(t, "doc:b")),
	} {
		_, err := c.Write(t.Context(), WriteRequest{Updates: []Update{{Touch, parse(t, "doc:a#viewer@user:bob")}}, Preconditions: []Precondition{p}})
		if reasonOf(err) != "PRECONDITION_FAILED" {
			t.Errorf("%s: %v", name, err)
		}
	}
	row := []Precondition{
		RowUnchanged(tuple.Object{Type: "doc", ID: "a"}, "viewer", first), SchemaUnchanged(first),
		TuplesMatch(filter(t, "doc:a@user:ann")), TuplesAbsent(filter(t, "doc:b")),
	}
	second := WriteRequest{Updates: []Update{{Delete, parse(t, "doc:a#viewer@user:ann")}}, Preconditions: row}
	if _, err := c.Write(t.Context(), second); err != nil {
		t.Errorf("all hold: %v", err)
	}
	if _, err := c.Write(t.Context(), second); reasonOf(err) != "PRECONDITION_FAILED" {
		t.Errorf("the row has changed: %v", err)
	}
}

func TestWrite_RefusesAContextWithoutCaveat(t *testing.T) {
	c, grant := open(t, Config{}), parse(t, "doc:a#viewer@user:ann")
	grant.Context = `{"limit":1}`
	if _, err := c.Write(t.Context(), WriteRequest{Updates: []Update{{Touch, grant}}}); err == nil {
		t.Error("the tuple was written without a condition")
	}
}

func TestWrite_ReplaceLeavesOneSubject(t *testing.T) {
	c := open(t, Config{})
	touch(t, c, "doc:a#viewer@user:ann", "doc:a#viewer@user:bob")
	if _, err := c.Write(t.Context(), WriteRequest{Updates: []Update{{Replace, parse(t, "doc:a#viewer@user:cid")}}}); err != nil {
		t.Fatal(err)
	}
	for got, err := range c.ReadTuples(t.Context(), ReadRequest{Filter: filter(t, "doc:a#viewer"), Consistency: Latest()}) {
		if err != nil || got.Subject.ID != "cid" {
			t.Errorf("got %v, %v", got, err)
		}
	}
}

func TestDeleteMatching_OfASubjectOnAllTypes(t *testing.T) {
	c := open(t, Config{})
	touch(t, c, "doc:a#viewer@user:ann", "doc:b#owner@user:ann", "doc:b#viewer@user:bob")
	d, err := c.DeleteMatching(t.Context(), DeleteRequest{Filter: filter(t, "@user:ann")})
	if err != nil || d.Deleted != 2 || !d.Atomic || d.Token == "" {
		t.Errorf("%+v, %v", d, err)
	}
	for got, err := range c.ReadTuples(t.Context(), ReadRequest{Filter: filter(t, "doc"), Consistency: AtLeast(d.Token)}) {
		if err != nil || got.Subject.ID != "bob" {
			t.Errorf("left: %v, %v", got, err)
		}
	}
}

func TestWrite_CreateOfAnExistingTupleIsRefused(t *testing.T) {
	c := open(t, Config{})
	r := WriteRequest{Updates: []Update{{Create, parse(t, "doc:a#viewer@user:ann")}}}
	if _, err := c.Write(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write(t.Context(), r); reasonOf(err) != "TUPLE_EXISTS" {
		t.Errorf("got %v", err)
	}
	r.Updates[0].Op = 0
	if _, err := c.Write(t.Context(), r); reasonOf(err) != "INVALID_FIELD" {
		t.Errorf("no operation: %v", err)
	}
}

// writes records the request IDs of the writes that fake servers receive, and answers as the test directs.
type writes struct {
	mu  sync.Mutex
	ids []string
}

func (w *writes) fake(answer func(ctx context.Context, n int) error) *fake {
	return &fake{check: allow, write: func(ctx context.Context, r *pb.WriteRequest) (*pb.WriteResponse, error) {
		w.mu.Lock()
		w.ids = append(w.ids, r.GetRequestId())
		n := len(w.ids)
		w.mu.Unlock()
		return &pb.WriteResponse{Token: "t"}, answer(ctx, n)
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

var one = WriteRequest{Updates: []Update{{Touch, tuple.Tuple{
	Object: tuple.Object{Type: "doc", ID: "a"}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: "ann"},
}}}}

func TestWrite_UnknownOutcomeIsSentAgainUnderTheSameID(t *testing.T) {
	testserver.InVirtualTime(t, func(t *testing.T) {
		var w writes
		f := w.fake(func(_ context.Context, n int) error {
			switch n {
			case 1:
				return refuse(codes.Unknown, ReasonUnknownOutcome, "again")
			case 2:
				return refuse(codes.Unavailable, "NO_LEADER", "again")
			}
			return nil
		})
		c := dial(t, Config{Addrs: []string{f.serve(t)}})
		if result, err := c.Write(within(t, 10*time.Second), one); err != nil || result.Token != "t" {
			t.Errorf("got %q, %v; want the token t", result.Token, err)
		}
		w.same(t, 3)
	})
}

// A write succeeds although the leader hangs, because the other nodes elect a new leader.
func TestWrite_AServerThatHangsLeavesTimeForTheOthers(t *testing.T) {
	testserver.InVirtualTime(t, func(t *testing.T) {
		var w writes
		hang := w.fake(func(ctx context.Context, _ int) error { <-ctx.Done(); return ctx.Err() })
		good := w.fake(func(_ context.Context, n int) error {
			if n == 1 {
				return refuse(codes.Unknown, ReasonUnknownOutcome, "again")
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
	testserver.InVirtualTime(t, func(t *testing.T) {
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
	testserver.InVirtualTime(t, func(t *testing.T) {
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
	testserver.InVirtualTime(t, func(t *testing.T) {
		addr, s := (&fake{}).server(t)
		s.Stop()
		c := dial(t, Config{Addrs: []string{addr, addr}})
		_, err := c.Write(within(t, 300*time.Millisecond), one)
		if reasonOf(err) == ReasonUnknownOutcome || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	})
}

func TestWrite_OutcomeStaysUnknownAfterARefusal(t *testing.T) {
	testserver.InVirtualTime(t, func(t *testing.T) {
		for reason, want := range map[Reason]Reason{
			"PRECONDITION_FAILED": "PRECONDITION_FAILED", // The server has looked up the request ID first.
			"NO_SCHEMA":           ReasonUnknownOutcome,  // The server reports this before it looks up the request ID.
		} {
			var w writes
			f := w.fake(func(_ context.Context, n int) error {
				if n == 1 {
					return refuse(codes.Unknown, ReasonUnknownOutcome, "again")
				}
				return refuse(codes.FailedPrecondition, reason, "no")
			})
			c := dial(t, Config{Addrs: []string{f.serve(t)}})
			if _, err := c.Write(within(t, 10*time.Second), one); reasonOf(err) != want {
				t.Errorf("%s: %v", reason, err)
			}
		}
	})
}

func TestWrite_ARefusalIsNotRepeated(t *testing.T) {
	var w writes
	f := w.fake(func(context.Context, int) error { return refuse(codes.InvalidArgument, "NOT_IN_SCHEMA", "mend it") })
	c := dial(t, Config{Addrs: []string{f.serve(t), f.serve(t)}})
	if _, err := c.Write(t.Context(), one); reasonOf(err) != "NOT_IN_SCHEMA" {
		t.Errorf("got %v", err)
	}
	w.same(t, 1)
}

func TestDeleteMatching_RefusesAnEmptyID(t *testing.T) {
	c := open(t, Config{})
	touch(t, c, "doc:a#viewer@user:ann")
	_, err := c.DeleteMatching(t.Context(), DeleteRequest{Filter: tuple.Filter{Type: "doc", ID: "a", SubjectType: "user"}})
	if reasonOf(err) != ReasonBroadFilter {
		t.Errorf("got %v, want the reason BROAD_FILTER", err)
	}
}

func TestDeleteMatching_StopsAtItsLimit(t *testing.T) {
	c := open(t, Config{})
	touch(t, c, "doc:a#viewer@user:ann", "doc:b#viewer@user:ann", "doc:c#viewer@user:ann")
	var reported Deletion
	d, err := c.DeleteMatching(t.Context(), DeleteRequest{Filter: filter(t, "@user:ann"), Limit: 2, Progress: func(d Deletion) { reported = d }})
	if err != nil || d.Deleted != 2 || d.Complete || d.StartToken == "" || reported.Deleted != 2 {
		t.Errorf("got %+v, %v, and the progress %+v; want an incomplete deletion of 2 tuples", d, err, reported)
	}
}

// An interrupted call may have deleted more than it reported, so a second one could exceed the limit.
func TestDeleteMatching_WithALimitIsNotRepeated(t *testing.T) {
	var calls atomic.Int32
	f := &fake{delete: func(grpc.ServerStreamingServer[pb.DeleteMatchingResponse]) error {
		calls.Add(1)
		return status.Error(codes.Unavailable, "the connection is lost")
	}}
	c := dial(t, Config{Addrs: []string{f.serve(t), f.serve(t)}})
	_, err := c.DeleteMatching(t.Context(), DeleteRequest{Filter: filter(t, "@user:ann"), Limit: 2})
	if !IsTemporary(err) || calls.Load() != 1 {
		t.Errorf("got %v after %d calls, want a temporary error after 1", err, calls.Load())
	}
}

func TestWrite_WorksWithAWrongClock(t *testing.T) {
	c := open(t, Config{})
	for _, offset := range []time.Duration{2 * time.Minute, -11 * time.Minute, 72 * time.Hour, -72 * time.Hour} {
		c.clock.Adjust(timeRefusal(time.Now().Add(offset)))
		touch(t, c, "doc:a#viewer@user:ann")
		if got := c.clock.Offset(); got.Abs() > time.Minute {
			t.Errorf("a clock that is wrong by %s: got the offset %s after a write, want about 0", offset, got)
		}
	}
}

func TestWrite_KeepsAnIDThatMayHaveBeenUsed(t *testing.T) {
	lost, refused := status.Error(codes.Unavailable, "the connection is lost"), timeRefusal(time.Now().Add(time.Hour))
	for name, tc := range map[string]struct {
		id      string
		answers []error
		want    Reason
	}{
		"after an unknown outcome": {answers: []error{lost, refused}, want: ReasonUnknownOutcome},
		"the caller's own ID":      {id: newRequestID(time.Now()), answers: []error{refused}, want: ReasonRequestIDTooOld},
	} {
		t.Run(name, func(t *testing.T) {
			ids := make(chan string, 10)
			f := &fake{write: func(_ context.Context, r *pb.WriteRequest) (*pb.WriteResponse, error) {
				ids <- r.GetRequestId()
				return nil, tc.answers[min(len(ids), len(tc.answers))-1]
			}}
			c := dial(t, Config{Addrs: []string{f.serve(t), f.serve(t)}})
			_, err := c.Write(t.Context(), WriteRequest{RequestID: tc.id})
			if e := errorOf("", err); e.Reason != tc.want || len(ids) != len(tc.answers) {
				t.Fatalf("got %v after %d attempts, want %s after %d", err, len(ids), tc.want, len(tc.answers))
			}
			for first := <-ids; len(ids) > 0; {
				if id := <-ids; id != first {
					t.Errorf("got the request ID %s, want %s again", id, first)
				}
			}
		})
	}
}

// timeRefusal returns the error of a cluster with the given time for a request ID that is too old.
func timeRefusal(now time.Time) error {
	info := &errdetails.ErrorInfo{Reason: string(ReasonRequestIDTooOld), Metadata: apierr.TimeMetadata(now)}
	return harness.Must(status.New(codes.FailedPrecondition, "too old").WithDetails(info)).Err()
}
