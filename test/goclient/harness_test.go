package goclient

import (
	"cmp"
	"errors"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/harness"
)

const schema = `caveat adult(age int) {
  age >= 18
}

definition user {}

definition doc {
  relation owner: user
  relation viewer: user | user with adult
  permission view = viewer + owner
}
`

// dial returns a client that is closed when the test ends.
func dial(t testing.TB, c client.Config) *client.Client {
	t.Helper()
	c.Timeout = cmp.Or(c.Timeout, time.Minute) // Calls take long on a busy machine.
	dialed, err := client.Dial(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dialed.Close() })
	return dialed
}

// within returns a context that ends after the given time.
var within = harness.Within

// parse parses a tuple, and stops the test if the text is invalid.
var parse = harness.Tuple

func touch(t testing.TB, c *client.Client, texts ...string) string {
	t.Helper()
	var r client.WriteRequest
	for _, text := range texts {
		r.Updates = append(r.Updates, client.Update{Op: client.Touch, Tuple: parse(t, text)})
	}
	result, err := c.Write(within(t, time.Minute), r)
	if err != nil {
		t.Fatal(err)
	}
	return result.Token
}

// ask returns the check request for a question written in tuple syntax.
func ask(t testing.TB, text string) client.CheckRequest {
	t.Helper()
	p := parse(t, text)
	return client.CheckRequest{Object: p.Object, Permission: p.Relation, Subject: p.Subject}
}

// prefer makes c try the server with the given address first.
func prefer(c *client.Client, addr string) {
	for c.PreferredAddr() != addr {
		client.InternalOf(c).PreferNext()
	}
}

// reasonOf returns the reason of err, or "" if it has none.
func reasonOf(err error) client.Reason {
	var e *client.Error
	if errors.As(err, &e) {
		return e.Reason
	}
	return ""
}

// awaitReady waits until c has a connection.
func awaitReady(t *testing.T, c *client.Client) {
	t.Helper()
	_, err := c.ReadSchema(t.Context(), client.ReadSchemaRequest{})
	harness.NoError(t, err)
}
