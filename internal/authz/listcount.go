package authz

import (
	"context"

	"github.com/pemba-authz/pemba/graph"
)

// ListCount is the number of results in a list.
type ListCount struct {
	Results     int64 // total
	Conditional int64 // conditional results
	Excepted    int64 // exceptions from a listed wildcard
	Undecided   int64 // results with an Err
}

func (c *ListCount) Add(r *Listed) {
	c.Results++
	switch {
	case r.Err != nil:
		c.Undecided++
	case r.Decision == graph.Conditional:
		c.Conditional++
	case r.Decision == graph.Denied:
		c.Excepted++
	}
}

// Count returns the number of results that Each would yield at the same view and
// limits, without creating their IDs. Exceeding a limit is an error. Call it instead
// of Each.
func (l *List) Count(ctx context.Context) (ListCount, error) {
	var c ListCount
	l.noIDs = true
	if err := l.Each(ctx, func(r Listed) bool { c.Add(&r); return true }); err != nil {
		return ListCount{}, err
	}
	return c, nil
}
