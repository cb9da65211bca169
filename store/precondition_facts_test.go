package store

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func factOf(kind FactKind, text string, count int) Fact {
	f := Fact{Kind: kind, Tuple: harness.Must(tuple.ParseTuple(text)), Count: count}
	if kind == FactCount {
		f.Tuple.Subject.ID = ""
	}
	return f
}

// authorizedWrite returns a write with one check, whose facts hold only at the time of the command.
func authorizedWrite(t *testing.T, facts ...Fact) Command {
	c := write(t, OpTouch, "doc:log#viewer@user:ann")
	c.Time = int64(time.Hour)
	c.Preconditions = []Precondition{{
		Kind: PreAllowed, Object: tuple.Object{Type: "doc", ID: "a"}, Relation: "share",
		Subject: tuple.Subject{Type: "group", ID: "eng", Relation: "member"}, Value: []byte("digest"),
	}}
	c.Facts = Facts{Tuples: facts, Since: c.Time, Until: c.Time + 1}
	return c
}

func TestFacts_AreComparedWithTheStoredTuples(t *testing.T) {
	const expired = "doc:a#banned@group:old#member[expiration:1970-01-01T00:00:01Z]"
	s := New(Options{})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"},
		write(t, OpTouch, `doc:a#editor@user:ann[near:{"most":1}]`, expired, "doc:a#banned@group:gone#member", "doc:a#banned@group:plain"),
		write(t, OpDelete, "doc:a#banned@group:gone#member"))
	for fact, want := range map[Fact]Code{
		factOf(FactStored, `doc:a#editor@user:ann[near:{"most":1}]`, 0): OK,
		factOf(FactStored, `doc:a#editor@user:ann[near:{"most":2}]`, 0): CodeFactsChanged,
		factOf(FactStored, `doc:a#editor@user:ann[far:{"most":1}]`, 0):  CodeFactsChanged,
		factOf(FactStored, expired, 0):                                  OK,
		factOf(FactStored, "doc:a#banned@group:old#member", 0):          CodeFactsChanged,
		factOf(FactStored, "doc:a#banned@group:gone#member", 0):         CodeFactsChanged,
		factOf(FactAbsent, "doc:a#banned@group:gone#member", 0):         OK,
		factOf(FactAbsent, "doc:a#banned@group:old#member", 0):          CodeFactsChanged,
		factOf(FactCount, "doc:a#banned@group:x#member", 1):             OK,
		factOf(FactCount, "doc:a#banned@group:x#member", 2):             CodeFactsChanged,
		factOf(FactCount, "doc:a#banned@group:x#unknown", 0):            OK,
		factOf(FactCount, "doc:unknown#banned@group:x#member", 1):       CodeFactsChanged,
		factOf(FactCount+1, "doc:a#banned@group:plain", 0):              CodeFactsChanged,
	} {
		if got := apply(t, s, s.Revision()+1, authorizedWrite(t, fact))[0]; got.Code != want || got.RejectedTime() != 0 {
			t.Errorf("%+v: got %+v, want %q", fact, got, want)
		}
	}
}

func TestFacts_AreNotPartOfTheRequest(t *testing.T) {
	s := New(Options{})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"})
	c := authorizedWrite(t)
	c.RequestID = uuid7(c.Time, 1)
	withoutFacts := c
	withoutFacts.Facts = Facts{}
	got := apply(t, s, 2, withoutFacts, c, withoutFacts)
	if got[0].RejectedTime() != c.Time || got[1].Code != OK || got[1].Replayed || got[2].Code != OK || !got[2].Replayed {
		t.Errorf("got %+v, want a rejected time, a success and its replay", got)
	}
}

func TestFacts_SurviveEncoding(t *testing.T) {
	want := Entry{Commands: []Command{authorizedWrite(t, factOf(FactCount, "doc:a#banned@group:x#member", 300))}}
	if diff := cmp.Diff(want, harness.Must(DecodeEntry(want.Append(nil)))); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
