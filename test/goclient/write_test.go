package goclient

import (
	"context"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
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
	c := open(t, client.Config{})
	first := touch(t, c, "doc:a#viewer@user:ann")
	for name, p := range map[string]client.Precondition{
		"absent": client.TuplesAbsent(filter(t, "doc:a")), "match": client.TuplesMatch(filter(t, "doc:b")),
	} {
		grant := []client.Update{{Op: client.Touch, Tuple: parse(t, "doc:a#viewer@user:bob")}}
		_, err := c.Write(t.Context(), client.WriteRequest{Updates: grant, Preconditions: []client.Precondition{p}})
		if reasonOf(err) != "PRECONDITION_FAILED" {
			t.Errorf("%s: %v", name, err)
		}
	}
	row := []client.Precondition{
		client.RowUnchanged(tuple.Object{Type: "doc", ID: "a"}, "viewer", first), client.SchemaUnchanged(first),
		client.TuplesMatch(filter(t, "doc:a@user:ann")), client.TuplesAbsent(filter(t, "doc:b")),
	}
	second := client.WriteRequest{Updates: []client.Update{{Op: client.Delete, Tuple: parse(t, "doc:a#viewer@user:ann")}}, Preconditions: row}
	if _, err := c.Write(t.Context(), second); err != nil {
		t.Errorf("all hold: %v", err)
	}
	if _, err := c.Write(t.Context(), second); reasonOf(err) != "PRECONDITION_FAILED" {
		t.Errorf("the row has changed: %v", err)
	}
}

func TestWrite_RefusesAContextWithoutCaveat(t *testing.T) {
	c, grant := open(t, client.Config{}), parse(t, "doc:a#viewer@user:ann")
	grant.Context = `{"limit":1}`
	if _, err := c.Write(t.Context(), client.WriteRequest{Updates: []client.Update{{Op: client.Touch, Tuple: grant}}}); err == nil {
		t.Error("the tuple was written without a condition")
	}
}

func TestWrite_ReplaceLeavesOneSubject(t *testing.T) {
	c := open(t, client.Config{})
	touch(t, c, "doc:a#viewer@user:ann", "doc:a#viewer@user:bob")
	if _, err := c.Write(t.Context(), client.WriteRequest{Updates: []client.Update{{Op: client.Replace, Tuple: parse(t, "doc:a#viewer@user:cid")}}}); err != nil {
		t.Fatal(err)
	}
	for got, err := range c.ReadTuples(t.Context(), client.ReadRequest{Filter: filter(t, "doc:a#viewer"), Consistency: client.Latest()}) {
		if err != nil || got.Subject.ID != "cid" {
			t.Errorf("got %v, %v", got, err)
		}
	}
}

func TestDeleteMatching_OfASubjectOnAllTypes(t *testing.T) {
	c := open(t, client.Config{})
	touch(t, c, "doc:a#viewer@user:ann", "doc:b#owner@user:ann", "doc:b#viewer@user:bob")
	d, err := c.DeleteMatching(t.Context(), client.DeleteRequest{Filter: filter(t, "@user:ann")})
	if err != nil || d.Deleted != 2 || !d.Atomic || d.Token == "" {
		t.Errorf("%+v, %v", d, err)
	}
	for got, err := range c.ReadTuples(t.Context(), client.ReadRequest{Filter: filter(t, "doc"), Consistency: client.AtLeast(d.Token)}) {
		if err != nil || got.Subject.ID != "bob" {
			t.Errorf("left: %v, %v", got, err)
		}
	}
}

func TestWrite_CreateOfAnExistingTupleIsRefused(t *testing.T) {
	c := open(t, client.Config{})
	r := client.WriteRequest{Updates: []client.Update{{Op: client.Create, Tuple: parse(t, "doc:a#viewer@user:ann")}}}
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

func TestDeleteMatching_RefusesAnEmptyID(t *testing.T) {
	c := open(t, client.Config{})
	touch(t, c, "doc:a#viewer@user:ann")
	_, err := c.DeleteMatching(t.Context(), client.DeleteRequest{Filter: tuple.Filter{Type: "doc", ID: "a", SubjectType: "user"}})
	if reasonOf(err) != client.ReasonBroadFilter {
		t.Errorf("got %v, want the reason BROAD_FILTER", err)
	}
}

func TestDeleteMatching_StopsAtItsLimit(t *testing.T) {
	c := open(t, client.Config{})
	touch(t, c, "doc:a#viewer@user:ann", "doc:b#viewer@user:ann", "doc:c#viewer@user:ann")
	var reported client.Deletion
	d, err := c.DeleteMatching(t.Context(), client.DeleteRequest{Filter: filter(t, "@user:ann"), Limit: 2, Progress: func(d client.Deletion) { reported = d }})
	if err != nil || d.Deleted != 2 || d.Complete || d.StartToken == "" || reported.Deleted != 2 {
		t.Errorf("got %+v, %v, and the progress %+v; want an incomplete deletion of 2 tuples", d, err, reported)
	}
}

// timeRefusal returns the error of a cluster with the given time for a request ID that is too old.
func timeRefusal(now time.Time) error {
	info := &errdetails.ErrorInfo{Reason: string(client.ReasonRequestIDTooOld), Metadata: apierr.TimeMetadata(now)}
	return harness.Must(status.New(codes.FailedPrecondition, "too old").WithDetails(info)).Err()
}

func TestWrite_WorksWithAWrongClock(t *testing.T) {
	for _, offset := range []time.Duration{2 * time.Minute, -11 * time.Minute, 72 * time.Hour, -72 * time.Hour} {
		// The refusal of the first attempt sets the client's clock wrong.
		attempts := 0
		mislead := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
			if method == pb.TupleService_Write_FullMethodName {
				attempts++
				if attempts <= 2 {
					return timeRefusal(time.Now().Add(offset))
				}
			}
			return invoke(ctx, method, in, out, conn, options...)
		}
		c := open(t, client.Config{DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(mislead)}})
		if _, err := c.Write(t.Context(), client.WriteRequest{Updates: []client.Update{{Op: client.Touch, Tuple: parse(t, "doc:a#viewer@user:ann")}}}); err == nil {
			t.Fatal("got no error for a write that was refused twice")
		}
		touch(t, c, "doc:a#viewer@user:ann")
		before := attempts
		touch(t, c, "doc:b#viewer@user:ann")
		if got := attempts - before; got != 1 {
			t.Errorf("a clock that was wrong by %s: got %d attempts for the next write, want 1", offset, got)
		}
	}
}
