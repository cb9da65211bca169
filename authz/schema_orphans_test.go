package authz

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	nearCaveat  = "caveat near(distance int, most int) { distance <= most }"
	renamedNear = "caveat near(distance int, limit int) { distance <= limit }"
	nearTuple   = `doc:a#viewer@user:ann[near:{"most":10}]`
	longAgo     = "[expiration:2001-01-01T00:00:00Z]"
)

func withCaveat(caveat string) string { return strings.Replace(docs, nearCaveat, caveat, 1) }

func (w *world) trySchema(source string) error {
	_, _, err := w.open().Schemas().Write(w.t.Context(), ann, WriteSchemaRequest{Source: source})
	return err
}

func (w *world) wantOrphans(err error, parts ...string) {
	w.t.Helper()
	if err == nil || reasonOf(w.t, err) != "SCHEMA_ORPHANS_TUPLES" {
		w.t.Fatalf("want orphans, got %v", err)
	}
	e := harness.ErrorAs[*Error](w.t, err)
	for _, part := range parts {
		if text := e.Message + e.Fix; !strings.Contains(text, part) {
			w.t.Errorf("%s lacks %q", text, part)
		}
	}
}

func TestWriteSchema_KeepsStoredValues(t *testing.T) {
	w := newWorld(t)
	w.touch(nearTuple, "doc:b#viewer@user:ann[near]")
	for caveat, problem := range map[string]string{
		renamedNear: "not a parameter",
		"caveat near(distance int) { distance <= 1000 }":                       "not a parameter",
		"caveat near(distance string, most string) { distance <= most }":       "the type string",
		"caveat near(distance int, most list<int>) { distance in most }":       "the type list<int>",
		"caveat near(distance int, most int, limit int) { distance <= limit }": "does not use",
		"caveat near(distance int, most int) { false }":                        "--allow-unused-values",

		"caveat near(far int, most int) { far <= most }":                          "",
		"caveat near(distance double, most double) { distance <= most }":          "",
		"caveat near(distance int, most int, ok bool) { distance <= most && ok }": "",
	} {
		d, err := w.open().Schemas().Diff(t.Context(), DiffSchemaRequest{Source: withCaveat(caveat)})
		if err != nil || (len(d.Orphans) == 0) != (problem == "") {
			t.Fatalf("diff of %s: %+v, %v", caveat, d, err)
		}
		if problem != "" {
			w.wantOrphans(w.trySchema(withCaveat(caveat)), "1 stored tuple", nearTuple, problem, "another name")
			continue
		}
		w.schema(withCaveat(caveat))
		w.schema(docs)
	}
}

func TestWriteSchema_VoidsAStoredValueOnlyOnRequest(t *testing.T) {
	w := newWorld(t)
	w.touch(nearTuple)
	w.schema(withCaveat("caveat near(distance int, most int, limit int) { distance <= most || distance <= limit && false }"))
	voiding := withCaveat("caveat near(distance int, most int, limit int) { distance <= limit }")
	w.wantOrphans(w.trySchema(voiding), nearTuple, "--allow-unused-values")

	// The request allows unused values, but not those that no longer fit.
	_, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: withCaveat(renamedNear), AllowUnusedValues: true})
	w.wantOrphans(err, "not a parameter")
	if _, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: voiding, AllowUnusedValues: true}); err != nil {
		t.Errorf("got %v, want no error", err)
	}
}

// A racingNode runs a function just before it proposes the next command.
type racingNode struct {
	Node
	before func()
}

func (n *racingNode) Propose(ctx context.Context, c store.Command) (store.Outcome, error) {
	if before := n.before; before != nil {
		n.before = nil
		before()
	}
	return n.Node.Propose(ctx, c)
}

func (w *world) race(texts ...string) {
	w.setNode(&racingNode{w.cluster, func() { w.touch(texts...) }})
}

func TestWriteSchema_NoticesARacingWrite(t *testing.T) {
	w := newWorld(t)
	w.race(nearTuple)
	w.wantOrphans(w.trySchema(withCaveat(renamedNear)), nearTuple, "not a parameter")
}

func TestWriteSchema_IgnoresRacingWritesThatFit(t *testing.T) {
	w := newWorld(t)
	token := w.touch(nearTuple)
	w.race(`doc:b#viewer@user:ann[near:{"most":11}]`)
	source := withCaveat("caveat near(distance double, most double) { distance <= most }")
	if _, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: source, IfUnchangedSince: token}); err != nil {
		t.Fatal(err)
	}
}

// The test bypasses the search for orphans, to get a schema that a stored context does not fit.
func TestCheck_FailsForValuesThatDoNotFit(t *testing.T) {
	for _, caveat := range []string{renamedNear, "caveat near(distance int, most string) { string(distance) <= most }"} {
		w := newWorld(t)
		w.touch(nearTuple, "doc:b#viewer@user:ann")
		record := store.RecordUpdate{Key: store.SchemaRecord, Value: []byte(withCaveat(caveat))}
		if _, err := w.own.propose(t.Context(), store.Command{Kind: store.KindWrite, Tenant: "default", Records: []store.RecordUpdate{record}}); err != nil {
			t.Fatal(err)
		}
		r := newCheckRequest("doc:a", "view", "user:ann")
		r.Context, _ = tuple.DecodeContext([]byte(`{"distance":500,"limit":1000}`))
		if _, err := w.Check(t.Context(), w.name, r); err == nil || reasonOf(t, err) != "CAVEAT_ERROR" ||
			!strings.Contains(err.Error(), `stores a value for "most"`) {
			t.Errorf("%s: %v", caveat, err)
		}
		if got := w.decide(newCheckRequest("doc:b", "view", "user:ann")); got != "allowed" {
			t.Errorf("a decision that does not depend on the tuple: %s", got)
		}
		// Such a tuple blocks neither an unrelated change of the schema nor the repair.
		w.schema(withCaveat(caveat) + "\ndefinition other {}")
		w.schema(docs)
		if got := w.decide(r); got != "denied" {
			t.Errorf("after the repair: %s", got)
		}
	}
}

func TestWriteSchema_DeletesExpiredOrphans(t *testing.T) {
	both := strings.Replace(docs, "user with near |", "user with near | user with near and expiration |", 1)
	next := strings.NewReplacer(" | user with expiration", "", nearCaveat, renamedNear).Replace(both)
	w := newWorld(t)
	w.schema(both)
	texts := []string{nearTuple + longAgo, "doc:kept#viewer@user:ann"}
	for i := range store.MaxPreconditions + 1 {
		texts = append(texts, fmt.Sprintf("doc:d%d#viewer@user:ann%s", i, longAgo))
	}
	w.touch(texts...)
	if d, err := w.open().Schemas().Diff(t.Context(), DiffSchemaRequest{Source: next}); err != nil || len(d.Orphans) > 0 {
		t.Fatalf("%+v, %v", d, err)
	}
	const renewed = "doc:d1#viewer@user:ann[expiration:2099-01-01T00:00:00Z]"
	w.race(renewed)
	w.wantOrphans(w.trySchema(next), "1 stored tuple", renewed)
	w.touch("doc:d1#viewer@user:ann" + longAgo)
	w.schema(next)
	if n := w.cluster.Store().Stats().Tuples; n != 1 {
		t.Errorf("%d tuples are left, want 1", n)
	}
}
