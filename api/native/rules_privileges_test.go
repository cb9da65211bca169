package native

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A mutableClient is a caller whose privileges a test can change at any time.
type mutableClient struct {
	privileges atomic.Pointer[authz.Privileges]
}

func (c *mutableClient) find(context.Context, string, string) (authz.Caller, error) {
	return authz.Caller{Name: "app", Credential: guard.CredentialKey, Privileges: c.privileges.Load()}, nil
}

// serveLimited returns a server that has a schema and one tuple, and whose caller has the privileges r.
func serveLimited(t *testing.T, r *authz.Privileges) (*fixture, *mutableClient) {
	t.Helper()
	c := &mutableClient{}
	f, _ := serverWith(t, t.TempDir(), guard.Config{Authenticator: c.find, Recheck: 10 * time.Millisecond}, func(*Config) {}, authz.Options{})
	if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: testSchema}); err != nil {
		t.Fatal(err)
	}
	f.touch(t, "doc:a#viewer@user:anna")
	c.privileges.Store(r)
	return f, c
}

// An open stream ends when its caller's privileges change, even if the new privileges also allow the stream.
func TestPrivileges_ChangesReachOpenStreams(t *testing.T) {
	before := &authz.Privileges{Scopes: authz.AllScopes}
	lost, changed := failure{codes.PermissionDenied, "MISSING_SCOPE", "", true}, failure{codes.Unavailable, "PRIVILEGES_CHANGED", "", true}
	for after, want := range map[*authz.Privileges]failure{
		{Scopes: authz.ScopeAudit}: lost, {Scopes: authz.AllScopes, Tenants: []string{"other"}}: changed, nil: changed,
	} {
		f, c := serveLimited(t, before)
		watch, err := f.tuples.Watch(deadline(t), &pembav1.WatchRequest{})
		if err != nil {
			t.Fatal(err)
		}
		checks := f.checkStream(t)
		if err := checks.Send(streamRequest(t, 1, "doc:a#view@user:anna", nil)); err != nil {
			t.Fatal(err)
		}
		for name, receive := range map[string]func() error{
			"watch":  func() error { _, err := watch.Recv(); return err },
			"checks": func() error { _, err := checks.Recv(); return err },
		} {
			if err := receive(); err != nil {
				t.Fatal(name, err)
			}
		}
		c.privileges.Store(after)
		_, err = checks.Recv()
		if got := failureOf(err); got != want {
			t.Errorf("checks: %+v, want %+v", got, want)
		}
		for err = nil; err == nil; _, err = watch.Recv() {
		}
		if got := failureOf(err); got != want {
			t.Errorf("watch: %+v, want %+v", got, want)
		}
	}
}

func TestPrivileges_RequestsAboveTheLimit(t *testing.T) {
	f, c := serveLimited(t, nil)
	r := &authz.Privileges{Scopes: authz.AllScopes, Rate: authz.NewRateLimit(3)}
	c.privileges.Store(r)
	checks := f.checkStream(t)
	sendCheck := func() *pembav1.StreamCheckResponse {
		t.Helper()
		err := checks.Send(streamRequest(t, 1, "doc:a#view@user:anna", nil))
		if err != nil {
			t.Fatal(err)
		}
		reply, err := checks.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return reply
	}
	if reply := sendCheck(); reply.GetCheck() == nil {
		t.Errorf("within the limit: got %v, want an answer", reply)
	}
	batch := &pembav1.BatchCheckRequest{}
	// These checks use up five minutes of the rate limit.
	for range 900 {
		batch.Items = append(batch.Items,
			&pembav1.BatchCheckItem{Object: &pembav1.Object{Type: "doc", Id: "a"}, Permission: "view", Subject: &pembav1.Subject{Type: "user", Id: "anna"}})
	}
	if _, err := f.permissions.BatchCheck(deadline(t), batch); err != nil {
		t.Fatal(err)
	}
	_, err := f.permissions.Check(deadline(t), checkRequest(t, "doc:a#view@user:anna"))
	if got := failureOf(err); got != (failure{codes.ResourceExhausted, "RATE_LIMIT_EXCEEDED", "", true}) || retryOf(err) < time.Minute ||
		retryOf(err) > 5*time.Minute {
		t.Errorf("after a batch: got %+v, retry after %v, want RATE_LIMIT_EXCEEDED and 1m to 5m", got, retryOf(err))
	}
	if e := sendCheck().GetError(); e.GetReason() != "RATE_LIMIT_EXCEEDED" || e.GetRetryDelay().AsDuration() < time.Minute {
		t.Errorf("in a stream: got %v, want RATE_LIMIT_EXCEEDED and a delay of at least 1m", e)
	}
	reply, err := http.Post("http://"+f.conn.Target()+"/pemba.v1.PermissionService/Check", "application/json", strings.NewReader("refused unread"))
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	if retryAfter := reply.Header.Get("Retry-After"); reply.StatusCode != http.StatusTooManyRequests || len(retryAfter) < 2 {
		t.Errorf("over HTTP: status %d, Retry-After %q, want 429 and at least 10 seconds", reply.StatusCode, retryAfter)
	}
}

// The rate limit also applies to the messages of streams that return no tenant data.
func TestPrivileges_MessagesOfBareStreamsCount(t *testing.T) {
	f, _ := serveLimited(t, &authz.Privileges{Scopes: authz.AllScopes, Rate: authz.NewRateLimit(1)})
	stream, err := f.bench.StreamEcho(deadline(t))
	// On a slow machine, several messages may fit within the rate limit.
	for err == nil {
		_ = stream.Send(&pembav1.StreamCheckRequest{}) // Recv returns the stream's error
		_, err = stream.Recv()
	}
	if got := failureOf(err); got.Reason != "RATE_LIMIT_EXCEEDED" {
		t.Errorf("got %+v, want RATE_LIMIT_EXCEEDED", got)
	}
}

// One caller with many open streams must not occupy all the slots that the server has for streams.
func TestPrivileges_OneCallerDoesNotGetAllSlots(t *testing.T) {
	callers := map[string]*authz.Privileges{"greedy": {Scopes: authz.AllScopes}, "other": {Scopes: authz.AllScopes}}
	find := func(_ context.Context, key, _ string) (authz.Caller, error) {
		return authz.Caller{Name: key, Credential: guard.CredentialKey, Privileges: callers[key]}, nil
	}
	f, _ := serverWith(t, t.TempDir(), guard.Config{Authenticator: find, MaxStreams: 4}, func(*Config) {}, authz.Options{})
	watch := func(key string) error {
		stream, err := f.tuples.Watch(metadata.AppendToOutgoingContext(deadline(t), "authorization", "Bearer "+key), &pembav1.WatchRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		return err
	}
	for _, want := range []struct{ key, reason string }{
		{"greedy", ""}, {"greedy", ""}, {"greedy", ""}, {"greedy", "OVERLOADED"}, {"other", ""}, {"other", "OVERLOADED"},
	} {
		if err := watch(want.key); reason(err) != want.reason || (err == nil) != (want.reason == "") {
			t.Errorf("%s: got %v, want %q", want.key, err, want.reason)
		}
	}
}
