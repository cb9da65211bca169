package iamcluster

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/test/testnode"
	"github.com/pemba-authz/pemba/tuple"
)

// After losing the majority, a node answers checks at consistency "any" until it reaches its
// configured staleness limit, and reports the age of its data. The IAM and watches ignore that
// setting and stop at the default limit.
func TestMaxStaleness_AppliesOnlyToTenantQueries(t *testing.T) {
	withCluster(t, func(t *testing.T, w *fixture) {
		schema := authz.WriteSchemaRequest{Source: "definition user {}\ndefinition doc { relation viewer: user }"}
		token, _, err := testnode.Tenant(t, w.leader().engine, "").Schemas().Write(w.requestContext(), authz.Caller{Name: "test"}, schema)
		if err != nil {
			t.Fatal(err)
		}

		left := w.follower()
		r := w.newAccount(left, "robot")
		query := authz.Query{Object: tuple.Object{Type: "doc", ID: "d"}, Permission: "viewer", Subject: tuple.Subject{Type: "user", ID: "ann"}}
		outcomeOn := func(m *member, c authz.Consistency) string {
			m.age = 0
			if _, err := m.engine.Check(w.requestContext(), authz.DefaultTenant, authz.CheckRequest{Query: query, Consistency: c}); err != nil {
				var e *authz.Error
				if !asError(err, &e) {
					t.Fatal(err)
				}
				return string(e.Reason)
			}
			return "answered"
		}
		if got := outcomeOn(left, atLeast(token)); got != "answered" {
			t.Fatalf("got %s, want answered", got)
		}

		for _, id := range ids {
			w.lab.Cut(id)
		}
		cut := time.Now()
		for _, c := range []struct {
			after      time.Duration
			any, iam   string
			reportsAge bool
		}{
			{5 * time.Second, "answered", "allowed", false},
			{20 * time.Second, "answered", "NODE_STALE", true},
			{maxStaleness - 10*time.Second, "answered", "NODE_STALE", true},
			{maxStaleness + 10*time.Second, "NODE_STALE", "NODE_STALE", false},
		} {
			<-time.After(time.Until(cut.Add(c.after)))
			if got := outcomeOn(left, authz.Consistency{}); got != c.any || (left.age != 0) != c.reportsAge {
				t.Errorf("after %v: got %s with the age %v, want %s (with an age: %t)", c.after, got, left.age, c.any, c.reportsAge)
			}
			if off := left.age - c.after; c.reportsAge && (off < -time.Second || off > 2*time.Second) {
				t.Errorf("got the age %v, want about %v", left.age, c.after)
			}

			if got := w.authorize(left, r, authz.Consistency{}); got != c.iam {
				t.Errorf("after %v: got %s from the IAM, want %s", c.after, got, c.iam)
			}
			_, err := left.engine.Watch(w.requestContext(), authz.DefaultTenant, authz.WatchRequest{})
			if (err == nil) != (c.iam == "allowed") || left.engine.Serving() != (err == nil) {
				t.Errorf("after %v: got the error %v from Watch and Serving() = %t, want the node to serve: %t", c.after, err, left.engine.Serving(), c.iam == "allowed")
			}
		}

		// A restarted node does not know how old its data is.
		w.end(left.id)
		left = w.start(left.id, iam.Config{Master: w.master})
		w.lab.Cut(left.id)
		<-time.After(30 * time.Second)
		if got := outcomeOn(left, authz.Consistency{}); got != "NODE_NOT_READY" && got != "NODE_STALE" {
			t.Errorf("after a restart: got %s, want NODE_NOT_READY or NODE_STALE", got)
		}

		for _, id := range ids {
			w.lab.Reconnect(id)
		}
		w.ready()
	})
}
