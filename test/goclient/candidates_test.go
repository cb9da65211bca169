package goclient

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/testserver"
	"github.com/pemba-authz/pemba/tuple"
)

// Without Through, the server lists objects.
func TestListCandidates_AcceptsAListOfObjects(t *testing.T) {
	node := testserver.Open(t)
	node.WriteSchema(schema)
	c := dial(t, client.Config{Addrs: []string{node.Serve(testserver.Config{}).Addr}})
	token := touch(t, c, "doc:a#owner@user:ann", "doc:b#viewer@user:ann[adult]")
	for _, through := range [][]string{nil, {"owner"}} {
		r := client.CandidatesRequest{Type: "doc", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"},
			Through: through, Consistency: client.AtLeast(token), Limit: 2}
		found, err := c.ListCandidates(within(t, time.Minute), r)
		slices.Sort(found.IDs)
		if err != nil || found.TooMany || !slices.Equal(found.IDs, []string{"a", "b"}) {
			t.Errorf("through %v: %+v, %v", through, found, err)
		}
		r.Limit = 1
		if found, err := c.ListCandidates(within(t, time.Minute), r); err != nil || !found.TooMany || len(found.IDs) > 0 {
			t.Errorf("through %v, above the limit: %+v, %v", through, found, err)
		}
	}
}

func TestSearch_ChecksFewRowsForAMemberWhoSeesOneProject(t *testing.T) {
	node := testserver.Open(t)
	node.WriteSchema(`definition user {}
		definition organization { relation member: user }
		definition project {
			relation organization: organization
			relation viewer: user
			permission view = viewer & organization->member
		}`)
	c := dial(t, client.Config{Addrs: []string{node.Serve(testserver.Config{}).Addr}})
	tuples := []string{"organization:o#member@user:new", "project:p900#viewer@user:new"}
	var table []string
	for i := range 990 {
		table = append(table, fmt.Sprintf("p%03d", i))
		tuples = append(tuples, "project:"+table[i]+"#organization@organization:o")
	}
	checked := 0
	page, err := client.Search(within(t, time.Minute), c, client.SearchRequest[string]{
		Type: "project", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "new"}, Through: []string{"organization"},
		Consistency: client.AtLeast(touch(t, c, tuples...)), PageSize: 50, ID: func(id string) string { return id },
		Rows: func(_ context.Context, q client.RowQuery[string]) (rows []string, _ error) {
			for _, id := range table {
				matches := q.Candidates == nil || slices.Contains(q.Candidates.IDs, id) || slices.Contains(q.Candidates.SubjectIDs("organization"), "o")
				if matches && len(rows) < q.Limit && (q.After == nil || id > *q.After) {
					rows = append(rows, id)
				}
			}
			checked += len(rows)
			return rows, nil
		},
	})
	// The first 100 rows are read without a filter.
	if err != nil || !slices.Equal(page.Rows, []string{"p900"}) || checked != 101 {
		t.Errorf("got %v, %v after %d rows, want p900 after 101", page.Rows, err, checked)
	}
}
