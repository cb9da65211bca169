package authz

import (
	"strings"
	"testing"
)

func TestReservedCommit_DeletesWhatTheSchemaHasLost(t *testing.T) {
	l := newReservedTenant(t, newWorld(t))
	commit(t, l, ReservedWrite{At: reservedView(t, l), Updates: updates(t, Touch, "thing:a#r.viewer@user:ann")})
	commit(t, l, ReservedWrite{At: reservedView(t, l), WriteSchema: true, Records: []RecordUpdate{{Key: "roles", Value: []byte("editor")}}})
	_, err := l.Commit(t.Context(), ann, ReservedWrite{At: reservedView(t, l), Updates: updates(t, Touch, "thing:b#r.viewer@user:ann")})
	if got := reasonOf(t, err); got != "SCHEMA_VIOLATION" {
		t.Error(got)
	}
	commit(t, l, ReservedWrite{At: reservedView(t, l), Updates: updates(t, Delete, "thing:a#r.viewer@user:ann")})
	for u := range reservedView(t, l).Tuples(updates(t, Delete, "thing:a#r.viewer@user:ann")[0].Tuple.Key().Filter()) {
		t.Error(u)
	}
}

func TestReservedCheckSchema_RejectsWhatDoesNotCompile(t *testing.T) {
	l := newReservedTenant(t, newWorld(t))
	if err := l.CheckSchema(t.Context(), "definition user {}"); err != nil {
		t.Error(err)
	}
	if got := reasonOf(t, l.CheckSchema(t.Context(), "definition user { permission a = b }")); got != "INVALID_SCHEMA" {
		t.Error(got)
	}
	if err := l.CheckSchema(t.Context(), "definition user {}"+strings.Repeat(" ", maxReservedSchema)); err == nil {
		t.Error("a text that is too long")
	}
}
