package goclient

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/testserver"
	"github.com/pemba-authz/pemba/tuple"
)

// open returns a client of one server with schema.
func open(t testing.TB, c client.Config) *client.Client {
	t.Helper()
	node := testserver.Open(t)
	node.WriteSchema(schema)
	c.Addrs = []string{node.Serve(testserver.Config{}).Addr}
	return dial(t, c)
}

func TestCheck_ReportsTheDecision(t *testing.T) {
	c := open(t, client.Config{})
	token := touch(t, c, "doc:a#viewer@user:ann", `doc:a#viewer@user:kim[adult]`)
	for question, want := range map[string]client.Decision{
		"doc:a#view@user:ann": client.Allowed, "doc:a#view@user:bob": client.Denied, "doc:a#view@user:kim": client.Conditional,
	} {
		r := ask(t, question)
		r.Consistency = client.AtLeast(token)
		a, err := c.Check(t.Context(), r)
		if err != nil || a.Decision != want || a.Allowed() != (want == client.Allowed) || a.Token != token || time.Since(a.Time) > time.Minute {
			t.Errorf("%s: %+v, %v", question, a, err)
		}
	}
	kim := ask(t, "doc:a#view@user:kim")
	if a, _ := c.Check(t.Context(), kim); !cmp.Equal(a.Missing, []string{"age"}) {
		t.Errorf("missing is %v", a.Missing)
	}
	kim.Context = map[string]any{"age": 18}
	if a, err := c.Check(t.Context(), kim); err != nil || !a.Allowed() {
		t.Errorf("with context: %+v, %v", a, err)
	}
}

func TestCheck_CountsContextualTuples(t *testing.T) {
	c := open(t, client.Config{})
	r := ask(t, "doc:a#view@user:bob")
	r.Contextual = []tuple.Tuple{parse(t, "doc:a#owner@user:bob")}
	if a, err := c.Check(t.Context(), r); err != nil || !a.Allowed() {
		t.Errorf("got %+v, %v", a, err)
	}
}

func TestCheck_ErrorNamesReasonFieldAndFix(t *testing.T) {
	c := open(t, client.Config{})
	a, err := c.Check(t.Context(), ask(t, "dok:a#view@user:ann"))
	var e *client.Error
	if !errors.As(err, &e) {
		t.Fatalf("got %v, %v", a, err)
	}
	if e.Code != codes.InvalidArgument || e.Reason != "UNKNOWN_TYPE" || e.Field != "object.type" || e.Value != "dok" || e.Fix == "" {
		t.Errorf("got %+v", e)
	}
	if status.Code(err) != codes.InvalidArgument || a.Decision != client.NoDecision || strings.Count(e.Error(), e.Fix) != 1 {
		t.Errorf("got %v, %v", a.Decision, err)
	}
}

func TestBatchCheck_OneFailureLeavesTheOthers(t *testing.T) {
	c := open(t, client.Config{})
	token := touch(t, c, "doc:a#viewer@user:ann")
	var r client.BatchRequest
	for _, q := range []string{"doc:a#view@user:ann", "dok:a#view@user:ann", "doc:a#view@user:bob"} {
		p := parse(t, q)
		r.Questions = append(r.Questions, client.Question{Object: p.Object, Permission: p.Relation, Subject: p.Subject})
	}
	r.Consistency = client.Exactly(token)
	a, err := c.BatchCheck(t.Context(), r)
	if err != nil || len(a.Results) != 3 || a.Token != token {
		t.Fatalf("got %+v, %v", a, err)
	}
	if !a.Results[0].Allowed() || a.Results[2].Decision != client.Denied || a.Results[1].Decision != client.NoDecision {
		t.Errorf("got %+v", a.Results)
	}
	if reasonOf(a.Results[1].Err) != "UNKNOWN_TYPE" || a.Results[0].Err != nil {
		t.Errorf("got %v, %v", a.Results[0].Err, a.Results[1].Err)
	}
}

func TestBatchCheck_AnErrorNamesItsIndexInTheWholeBatch(t *testing.T) {
	c := open(t, client.Config{})
	p := parse(t, "doc:a#view@user:ann")
	questions := slices.Repeat([]client.Question{{Object: p.Object, Permission: p.Relation, Subject: p.Subject}}, 1002)
	questions[1001].Permission = "unknown"
	a, err := c.BatchCheck(t.Context(), client.BatchRequest{Questions: questions})
	if err != nil {
		t.Fatal(err)
	}
	if e, ok := errors.AsType[*client.Error](a.Results[1001].Err); !ok || e.Field != "items[1001].permission" {
		t.Errorf("got %v, want an error in items[1001].permission", a.Results[1001].Err)
	}
}

func TestCheck_SendsTheKey(t *testing.T) {
	node := testserver.Open(t)
	node.WriteSchema(schema)
	s := node.Serve(testserver.Config{Keys: func(key string) (string, bool) { return "app", key == "right" }})
	for key, reason := range map[string]client.Reason{"right": "", "wrong": "WRONG_KEY", "": "NO_KEY"} {
		c := dial(t, client.Config{Addrs: []string{s.Addr}, Key: key})
		if _, err := c.Check(t.Context(), ask(t, "doc:a#view@user:ann")); reasonOf(err) != reason {
			t.Errorf("key %q: %v", key, err)
		}
		for _, err := range c.ListObjects(t.Context(), client.ListObjectsRequest{Type: "doc", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"}}) {
			if reasonOf(err) != reason {
				t.Errorf("key %q: list: %v", key, err)
			}
		}
	}
}
