package authz

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const sharingSchema = `
use expiration
caveat near(distance int, most int) { distance <= most }
definition user {}
definition group { relation member: user | group#member }
definition doc {
	relation parent: doc
	relation editor: user | group#member | user with near | user with expiration
	relation banned: user | user:* | group#member | user with expiration
	relation reviewers: group
	permission share = (editor - banned) + parent->share
	permission publish = reviewers.all(member)
}`

func newSharingWorld(t testing.TB, tuples ...string) *world {
	w := newWorld(t)
	w.schema(sharingSchema)
	for batch := range slices.Chunk(tuples, store.MaxUpdates) {
		w.touch(batch...)
	}
	return w
}

// edit writes tuples, and deletes those that begin with a minus sign.
func (w *world) edit(texts ...string) {
	w.t.Helper()
	var r WriteRequest
	for _, text := range texts {
		op := Touch
		if strings.HasPrefix(text, "-") {
			op = Delete
		}
		r.Updates = append(r.Updates, updates(w.t, op, strings.TrimPrefix(text, "-"))...)
	}
	harness.Must(w.open().Write(w.t.Context(), ann, r))
}

// writeIfAnnMay returns a write that requires that ann has a permission on doc:a.
func writeIfAnnMay(t testing.TB, permission string) WriteRequest {
	c := &WriteCheck{Query: newCheckRequest("doc:a", permission, "user:ann").Query}
	return WriteRequest{Updates: updates(t, Touch, "doc:a#editor@user:guest"), Preconditions: []Precondition{{Kind: CheckAllowed, Check: c}}}
}

// writeInterleaved makes a write, and calls between after each evaluation, before the proposal. It returns the
// number of proposals, and the reason of the error or "OK".
func (w *world) writeInterleaved(r WriteRequest, opts Options, between func(attempt int)) (proposals int, result string) {
	w.t.Helper()
	s := w.hooked(func(attempt int, propose func() (store.Outcome, error)) (store.Outcome, error) {
		proposals = attempt
		if attempt > 20 {
			w.t.Fatal("the write is starving")
		}
		between(attempt)
		return propose()
	})
	s.opts.Now = opts.Now
	if _, err := defaultTenant(w.t, s).Write(w.t.Context(), ann, r); err != nil {
		return proposals, reasonOf(w.t, err)
	}
	return proposals, "OK"
}

func TestAuthorizedWrite_ConflictsOnlyWithRelatedChanges(t *testing.T) {
	for _, c := range []struct {
		name, permission, change string
		proposals                int
		want                     string
	}{
		{"others join and leave the group", "share", "group:eng#member@user:cy group:eng#member@group:new#member -group:eng#member@user:bo", 1, "OK"},
		{"others are banned", "share", "doc:a#banned@user:bo group:bad#member@user:cy", 1, "OK"},
		{"others share the document", "share", "doc:a#editor@user:cy doc:a#editor@group:new#member doc:a#parent@doc:b", 1, "OK"},
		{"the user joins another group", "share", "group:new#member@user:ann", 1, "OK"},
		{"another group is banned", "share", "doc:a#banned@group:new#member", 2, "OK"},
		{"the path changes", "share", "-group:eng#member@user:ann doc:a#editor@user:ann", 2, "OK"},
		{"the user is removed", "share", "-group:eng#member@user:ann", 1, "NOT_ALLOWED"},
		{"the user is banned", "share", "doc:a#banned@user:ann", 1, "NOT_ALLOWED"},
		{"everybody is banned", "share", "doc:a#banned@user:*", 1, "NOT_ALLOWED"},
		{"the group joins a banned one", "share", "group:bad#member@group:eng#member", 1, "NOT_ALLOWED"},
		{"a banned group is swapped", "share", "-doc:a#banned@group:bad#member doc:a#banned@group:eng#member", 1, "NOT_ALLOWED"},
		{"all gets a new member", "publish", "doc:a#reviewers@group:new", 1, "NOT_ALLOWED"},
		{"all loses its only member", "publish", "-doc:a#reviewers@group:eng", 1, "NOT_ALLOWED"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := newSharingWorld(t, "doc:a#editor@group:eng#member", "group:eng#member@user:ann", "group:eng#member@user:bo",
				"doc:a#banned@group:bad#member", "doc:a#reviewers@group:eng")
			r := writeIfAnnMay(t, c.permission)
			r.Updates, r.RequestID = updates(t, Create, "group:log#member@user:ann"), w.own.newRequestID()
			proposals, got := w.writeInterleaved(r, Options{}, func(int) { w.edit(strings.Fields(c.change)...) })
			isWritten := w.decide(newCheckRequest("group:log", "member", "user:ann")) == "allowed"
			if got != c.want || proposals != c.proposals || isWritten != (got == "OK") {
				t.Errorf("got %s after %d proposals (written: %t), want %s after %d", got, proposals, isWritten, c.want, c.proposals)
			}
		})
	}
}

func TestAuthorizedWrite_IsEvaluatedAgainAfterASchemaChange(t *testing.T) {
	w := newSharingWorld(t, "doc:a#editor@user:ann")
	_, got := w.writeInterleaved(writeIfAnnMay(t, "share"), Options{}, func(int) {
		w.schema(strings.Replace(sharingSchema, "editor - banned", "editor & banned", 1))
	})
	if got != "NOT_ALLOWED" {
		t.Errorf("got %s, want NOT_ALLOWED", got)
	}
}

// The attacker controls a shorter path than the one on which ann's permission really rests.
func TestAuthorizedWrite_IsNotStarvedByASecondGrant(t *testing.T) {
	newGrant := func(i int) string { return fmt.Sprintf("doc:a#editor@user:ann[expiration:%d-01-01T00:00:00Z]", 2100+i) }
	for name, attack := range map[string]func(w *world, attempt int){
		"the grant changes":         func(w *world, i int) { w.edit(newGrant(i)) },
		"the bans of its path grow": func(w *world, i int) { w.edit(fmt.Sprintf("doc:a#banned@group:g%d#member", i)) },
		"the real path is new, too": func(w *world, i int) {
			w.edit(newGrant(i), "-doc:c#editor@user:ann", "doc:c#parent@doc:d", "doc:d#editor@user:ann")
		},
	} {
		w := newSharingWorld(t, "doc:a#parent@doc:b", "doc:b#parent@doc:c", "doc:c#editor@user:ann", newGrant(0))
		proposals, got := w.writeInterleaved(writeIfAnnMay(t, "share"), Options{}, func(attempt int) { attack(w, attempt) })
		if got != "OK" || proposals < 2 || proposals > 3 {
			t.Errorf("%s: got %s after %d proposals, want OK after 2 or 3", name, got, proposals)
		}
	}
}

func TestAuthorizedWrite_IsNotBlockedByPreparedGrants(t *testing.T) {
	const groups = 30
	w := newSharingWorld(t, "doc:a#parent@doc:b", "doc:b#parent@doc:c", "doc:c#editor@user:ann")
	for i := range groups {
		w.edit(fmt.Sprintf("doc:a#editor@group:g%d#member", i), fmt.Sprintf("group:g%d#member@user:ann", i))
	}
	proposals, got := w.writeInterleaved(writeIfAnnMay(t, "share"), Options{}, func(attempt int) {
		w.edit(fmt.Sprintf("-doc:a#editor@group:g%d#member", groups-attempt))
	})
	if got != "OK" || proposals != 2 {
		t.Errorf("while the grants are deleted one by one: got %s after %d proposals, want OK after 2", got, proposals)
	}

	var bans []string
	for i := range 1000 {
		bans = append(bans, fmt.Sprintf("doc:a#banned@group:%0*d#member", tuple.MaxIDLen, i))
	}
	w.edit(bans...)
	proposals, got = w.writeInterleaved(writeIfAnnMay(t, "share"), Options{}, func(int) {})
	if got != "OK" || proposals != 2 {
		t.Errorf("with too many facts on the shortest path: got %s after %d proposals, want OK after 2", got, proposals)
	}
}

func TestAuthorizedWrite_RetriesUntilItsContextEnds(t *testing.T) {
	w := newSharingWorld(t, "doc:a#editor@user:ann")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s := w.hooked(func(attempt int, propose func() (store.Outcome, error)) (store.Outcome, error) {
		w.edit(fmt.Sprintf("doc:a#banned@group:g%d#member", attempt))
		if attempt > maxRevalidations {
			defer cancel()
		}
		return propose()
	})
	if _, err := defaultTenant(t, s).Write(ctx, ann, writeIfAnnMay(t, "share")); !hasReason(err, apierr.Canceled) {
		t.Errorf("got %v, want CANCELED", err)
	}
}

// By the proposer's clock the ban has expired, but the log gives the command an earlier time.
func TestAuthorizedWrite_IsDecidedAtTheTimeOfTheLog(t *testing.T) {
	expiry := time.Now().Add(time.Hour)
	w := newSharingWorld(t, "doc:a#editor@user:ann", "doc:a#banned@user:ann[expiration:"+expiry.UTC().Format(time.RFC3339)+"]")
	proposals, got := w.writeInterleaved(writeIfAnnMay(t, "share"), Options{Now: expiry.UnixNano}, func(int) {})
	if got != "NOT_ALLOWED" || proposals != 1 {
		t.Errorf("got %s after %d proposals, want NOT_ALLOWED after 1", got, proposals)
	}
}

// A catchingUpNode learns of new writes only when it requests the read index.
type catchingUpNode struct {
	Node
	catchUp func()
}

func (n *catchingUpNode) ReadIndex(ctx context.Context) (uint64, error) {
	n.catchUp()
	return n.Node.ReadIndex(ctx)
}

func TestAuthorizedWrite_DoesNotDenyFromStaleData(t *testing.T) {
	w := newSharingWorld(t)
	s := New(&catchingUpNode{w.cluster, func() { w.edit("doc:a#editor@user:ann") }}, w.checker, Options{})
	if _, err := defaultTenant(t, s).Write(t.Context(), ann, writeIfAnnMay(t, "share")); err != nil {
		t.Error(err)
	}
	if got := s.Checks(); got["allowed"] != 1 || got["denied"] != 0 {
		t.Errorf("counted the checks %v, want only one that is allowed", got)
	}
}

func TestAuthorizedWrite_ARetryReturnsTheFirstResult(t *testing.T) {
	w := newSharingWorld(t, "doc:a#editor@user:ann")
	r := writeIfAnnMay(t, "share")
	r.Updates, r.RequestID = updates(t, Delete, "doc:a#editor@user:ann"), w.own.newRequestID()
	first := harness.Must(w.open().Write(t.Context(), ann, r))
	// After the first change the check is denied, and after the second it is allowed with different facts.
	for _, change := range []string{"doc:a#parent@doc:b", "doc:b#editor@user:ann"} {
		w.edit(change)
		if got, err := w.open().Write(t.Context(), ann, r); got != first || err != nil {
			t.Errorf("after %s: got %+v and %v, want %+v", change, got, err, first)
		}
	}
	for name, change := range map[string]func(*WriteCheck){
		"object":            func(c *WriteCheck) { c.Object.ID = "b" },
		"subject":           func(c *WriteCheck) { c.Subject.ID = "bo" },
		"context":           func(c *WriteCheck) { c.Context = map[string]any{"distance": "1"} },
		"contextual tuples": func(c *WriteCheck) { c.Contextual = []tuple.Tuple{r.Updates[0].Tuple} },
	} {
		r.Preconditions = writeIfAnnMay(t, "share").Preconditions
		change(r.Preconditions[0].Check)
		if _, err := w.open().Write(t.Context(), ann, r); !hasReason(err, apierr.RequestIDReused) {
			t.Errorf("with different %s: got %v, want REQUEST_ID_REUSED", name, err)
		}
	}
	// NOT_ALLOWED would be wrong: it would claim that a request whose ID has expired did not take effect.
	r = writeIfAnnMay(t, "publish")
	r.RequestID = "0190163d-8694-739b-aea5-966c26f8ad91"
	if _, err := w.open().Write(t.Context(), ann, r); !hasReason(err, apierr.RequestIDExpired) {
		t.Errorf("with an old ID: got %v, want REQUEST_ID_EXPIRED", err)
	}
}

func TestAuthorizedWrite_ContextualTuplesMustStayValid(t *testing.T) {
	for change, want := range map[string]string{
		"doc:a#parent@doc:x": "CONSTRAINT_VIOLATION/single_relation", "doc:c#parent@doc:a": "CONSTRAINT_VIOLATION/acyclic_relation", "doc:x#parent@doc:b": "OK",
	} {
		w := newSharingWorld(t, "doc:b#editor@user:ann", "doc:b#parent@doc:c")
		constraints := &Constraints{Single: []string{"doc#parent"}, Acyclic: []string{"doc#parent"}}
		if _, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: sharingSchema, Constraints: constraints}); err != nil {
			t.Fatal(err)
		}
		r := writeIfAnnMay(t, "share")
		r.Preconditions[0].Check.Contextual = []tuple.Tuple{harness.Must(tuple.ParseTuple("doc:a#parent@doc:b"))}
		if proposals, got := w.writeInterleaved(r, Options{}, func(int) { w.edit(change) }); got != want || proposals != 1 {
			t.Errorf("after %s: got %s after %d proposals, want %s after 1", change, got, proposals, want)
		}
	}
}

func TestAuthorizedWrite_WideExclusionsFitOrFail(t *testing.T) {
	for _, c := range []struct {
		groups, idLength int
		want             string
	}{
		{300, tuple.MaxIDLen - 1, "OK"}, {1000, tuple.MaxIDLen - 1, "REQUEST_TOO_LARGE/write_facts"},
		{store.MaxFacts / 2, 1, "REQUEST_TOO_LARGE/write_facts"}, {store.MaxFacts + 1, 1, "REQUEST_TOO_LARGE/write_facts"},
	} {
		if testing.Short() && c.groups > 1000 {
			continue
		}
		tuples := []string{"doc:a#editor@group:own500#member"}
		for i := range 1000 {
			tuples = append(tuples, fmt.Sprintf("group:own%d#member@user:ann", i))
		}
		for i := range c.groups {
			tuples = append(tuples, fmt.Sprintf("doc:a#banned@group:g%0*d#member", c.idLength, i))
		}
		r := writeIfAnnMay(t, "share")
		// Checks share their facts.
		r.Preconditions = slices.Repeat(r.Preconditions, 5)
		if _, got := newSharingWorld(t, tuples...).writeInterleaved(r, Options{}, func(int) {}); got != c.want {
			t.Errorf("%d banned groups: got %s, want %s", c.groups, got, c.want)
		}
	}
}

func TestAuthorizedWrite_RetryReturnsTheFirstResultIfTheFactsNoLongerFit(t *testing.T) {
	w := newSharingWorld(t, "doc:a#editor@user:ann")
	r := writeIfAnnMay(t, "share")
	r.RequestID = w.own.newRequestID()
	first := harness.Must(w.open().Write(t.Context(), ann, r))
	var bans []string
	for i := range 1000 {
		bans = append(bans, fmt.Sprintf("doc:a#banned@group:%01000d#member", i))
	}
	w.touch(bans...)
	if got, err := w.open().Write(t.Context(), ann, r); err != nil || got != first {
		t.Errorf("got %v and %v, want %v", got, err, first)
	}
}

func TestAuthorizedWrite_NeedsTheCheckScope(t *testing.T) {
	w := newSharingWorld(t, "doc:a#editor@user:ann")
	for _, scopes := range []Scopes{AllScopes &^ ScopeCheck, ScopeWrite | ScopeCheck} {
		ctx := WithPrivileges(t.Context(), &Privileges{Scopes: scopes})
		_, err := w.openFor(ctx).Write(ctx, ann, writeIfAnnMay(t, "share"))
		if mayCheck := scopes&ScopeCheck != 0; (mayCheck && err != nil) || (!mayCheck && !hasReason(err, apierr.MissingScope)) {
			t.Errorf("with the scopes %v: got %v, want MISSING_SCOPE only without check", scopes.Names(), err)
		}
	}
}

func TestAuthorizedWrite_OtherOperationsRejectChecks(t *testing.T) {
	w := newSharingWorld(t, "doc:a#editor@user:ann")
	r := writeIfAnnMay(t, "share")
	_, errRetrying := retrying(t, w.Service).Write(t.Context(), ann, r)
	deletion := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "a"}, Preconditions: r.Preconditions}
	errDeletion := w.open().DeleteMatching(t.Context(), ann, deletion, func(Deletion) error { return errors.New("tuples were deleted") })
	if !hasReason(errRetrying, apierr.InvalidRequest) || !hasReason(errDeletion, apierr.InvalidRequest) {
		t.Errorf("got %v and %v, want INVALID_REQUEST twice", errRetrying, errDeletion)
	}
}
