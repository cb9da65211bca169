package replica

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestRowFilter_UsesLocalDataAndConstraints(t *testing.T) {
	w := newWorld(t, "folder:a#viewer@user:ann", "folder:b#viewer@user:ann", "document:banned#folder@folder:a", "document:banned#banned@user:ann")
	r := w.open(Config{MaxStaleness: time.Hour})
	q := client.RowFilterRequest{
		Type: "document", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"},
		Columns:          client.Columns{"id": {SQL: "id", Type: client.TextColumn}, "folder@folder": {SQL: "folder", Type: client.TextColumn}},
		Within:           &client.Within{Column: "folder@folder", IDs: []string{"a"}},
		ContextualTuples: []tuple.Tuple{parse(t, "document:contextual#folder@folder:a"), parse(t, "document:contextual#banned@user:ann")},
	}
	if _, err := r.RowFilter(within(t), q); err == nil {
		t.Error("got a filter within a relation that is not single, want an error")
	}
	single := client.WriteSchemaRequest{Schema: docs, Constraints: &client.Constraints{SingleRelations: []string{"document#folder"}}}
	awaitToken(t, r, harness.Must(w.WriteSchema(within(t), single)).ConsistencyToken)

	before := r.Status().Local
	for name, f := range map[string]*client.RowFilter{"replica": harness.Must(r.RowFilter(within(t), q)), "node": harness.Must(w.RowFilter(within(t), q))} {
		for id, folder := range map[string]string{"allowed": "a", "banned": "a", "contextual": "a", "outside": "b"} {
			if got := f.Matches(map[string][]string{"id": {id}, "folder@folder": {folder}}); got != (id == "allowed") {
				t.Errorf("%s, row %s: got the match %v, want %v", name, id, got, !got)
			}
		}
	}
	if got := r.Status().Local - before; got != 1 {
		t.Errorf("got %d local answers, want 1", got)
	}
}

func TestRowFilter_NoNodeReturnsARevokedRow(t *testing.T) {
	node := server.ClusterConfig{RaftAddr: "127.0.0.1:0", AllowPlaintext: true, ElectionTimeout: 10 * time.Second}
	w := newWorldWith(t, server.Config{Cluster: node}, "", "folder:f#viewer@user:ann", "document:a#folder@folder:f", "document:b#folder@folder:f")
	sources := []func(context.Context, client.RowFilterRequest) (*client.RowFilter, error){w.RowFilter, w.open(Config{}).RowFilter}
	node.Join, node.Nonvoter = []string{w.server.Addr()}, true
	s := harness.Must(server.Open(t.Context(), server.Config{DataDir: t.TempDir(), NodeID: "copy", Log: slog.New(slog.DiscardHandler), Cluster: node}))
	t.Cleanup(func() { _ = s.Close() })
	sources = append(sources, w.dial(client.Config{Addrs: []string{s.Addr()}}).RowFilter)
	for i := range 2 * len(sources) {
		change, want := w.touch, []string{"b"}
		if i%2 == 1 {
			change, want = w.remove, []string{"a", "b"}
		}
		filter := harness.Must(sources[i%len(sources)](within(t), client.RowFilterRequest{
			Type: "document", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"},
			Columns:     client.Columns{"id": {Type: client.TextColumn}, "folder@folder": {Type: client.TextColumn}},
			Consistency: client.AtLeast(change("document:a#banned@user:ann")),
		}))
		if got := filter.Matches(map[string][]string{"id": {"a"}, "folder@folder": {"f"}}); got != (i%2 == 1) {
			t.Errorf("step %d: got the match %v, want %v", i, got, !got)
		}
		// No tuple can have the other IDs.
		got, err := client.CheckPage(within(t), filter, []string{"", "a", "*", "a b", "\xff", "b"}, func(id string) string { return id })
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("step %d: got the page %q, %v, want %q", i, got, err, want)
		}
	}
}
