package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/tuple"
)

const (
	defaultMaxChecks = 20_000
	maxSearchBatch   = 1000 // the server's limit
)

// A Searcher answers the questions of Search. *Client and *replica.Replica are Searchers.
type Searcher interface {
	BatchCheck(context.Context, BatchRequest) (BatchAnswer, error)
	ListCandidates(context.Context, CandidatesRequest) (Candidates, error)
}

// A SearchRequest asks for one page of the rows of a database on whose objects a subject has
// a permission.
type SearchRequest[Row any] struct {
	Tenant      string
	Type        string // of the objects that the rows stand for
	Permission  string
	Subject     tuple.Subject
	Through     []string // relations of the type that the rows have as columns
	Context     map[string]any
	Contextual  []tuple.Tuple
	Consistency Consistency

	// Rows returns the next rows in the application's order. The order must be total: sort by
	// the ID last. Fewer rows than the limit mean that there are no more. Required.
	Rows func(context.Context, RowQuery[Row]) ([]Row, error)

	// ID returns the ID of a row's object. Required.
	ID func(Row) string

	PageSize      int  // required
	After         *Row // SearchPage.Next of the previous page; nil = first page
	MaxChecks     int  // rows to check for one page; default 20,000
	MaxCandidates int  // see CandidatesRequest.Limit
}

// A RowQuery says which rows Search needs next.
type RowQuery[Row any] struct {
	After *Row // only rows that follow this one; nil = from the start
	Limit int

	// Candidates, if not nil, are a filter that all permitted rows match:
	// WHERE folder_id = ANY(SubjectIDs("folder")) OR id = ANY(IDs).
	Candidates *Candidates
}

// A SearchPage is the result of Search.
type SearchPage[Row any] struct {
	Rows []Row // all allowed, in order

	// Next is the row after which the next page begins, nil if there is none. The next page may
	// turn out to be empty.
	Next *Row

	// Incomplete says that the page is short because MaxChecks rows were checked. Next may then
	// be a row that the subject must not see. Encrypt its position before it goes to a browser.
	Incomplete bool

	Conditional int    // rows that were left out because context is missing
	Token       string // consistency token of the page's view; "" if there was no row to check
}

// Search returns a page of the rows for which a check is allowed. It checks the first rows, and
// if too few are allowed, it continues with the rows that match the candidates. Every row that it
// returns was checked, all at one view. If a column differs from its tuple, a row may be missing.
//
// If a row up to the end of the page cannot be decided, Search fails. Errors of r.Rows and of s
// are wrapped.
func Search[Row any](ctx context.Context, s Searcher, r SearchRequest[Row]) (SearchPage[Row], error) {
	if r.Rows == nil || r.ID == nil || r.PageSize <= 0 || r.MaxChecks < 0 {
		return SearchPage[Row]{}, errors.New("search: set Rows, ID and a positive PageSize; MaxChecks must not be negative")
	}
	page := SearchPage[Row]{Next: r.After}
	var candidates *Candidates
	budget, size := cmp.Or(r.MaxChecks, defaultMaxChecks), 2*min(r.PageSize, maxSearchBatch/2)
	for round := 0; len(page.Rows) < r.PageSize; round++ {
		switch {
		case budget == 0:
			page.Incomplete = true
			return page, nil
		case round == 1:
			found, err := s.ListCandidates(ctx, CandidatesRequest{
				Tenant: r.Tenant, Type: r.Type, Permission: r.Permission, Subject: r.Subject, Through: r.Through,
				Context: r.Context, Contextual: r.Contextual, Consistency: r.Consistency, Limit: r.MaxCandidates,
			})
			switch {
			case err != nil:
				return SearchPage[Row]{}, fmt.Errorf("list candidates: %w", err)
			case found.TooMany:
			case len(found.IDs) == 0 && len(found.Subjects) == 0:
				page.Next = nil
				return page, nil
			default:
				candidates = &found
			}
		case round > 1:
			size = min(2*size, maxSearchBatch)
		}
		limit := min(size, budget)
		rows, err := r.Rows(ctx, RowQuery[Row]{After: page.Next, Limit: limit, Candidates: candidates})
		if err != nil {
			return SearchPage[Row]{}, fmt.Errorf("read rows: %w", err)
		}
		rows = rows[:min(len(rows), limit)]
		budget -= len(rows)
		used, err := r.check(ctx, s, rows, &page)
		if err != nil {
			return SearchPage[Row]{}, err
		}
		if used == len(rows) && len(rows) < limit {
			page.Next = nil
			break
		}
		r.Consistency = Exactly(page.Token)
	}
	return page, nil
}

// check adds the allowed rows to page until it is full, and returns how many rows it has used.
func (r *SearchRequest[Row]) check(ctx context.Context, s Searcher, rows []Row, page *SearchPage[Row]) (used int, err error) {
	if len(rows) == 0 {
		return 0, nil
	}
	batch := BatchRequest{Tenant: r.Tenant, Questions: make([]Question, len(rows)), Contextual: r.Contextual, Consistency: r.Consistency}
	for i, row := range rows {
		batch.Questions[i] = Question{Object: tuple.Object{Type: r.Type, ID: r.ID(row)}, Permission: r.Permission, Subject: r.Subject, Context: r.Context}
	}
	answer, err := s.BatchCheck(ctx, batch)
	if err != nil {
		return 0, fmt.Errorf("check rows: %w", err)
	}
	page.Token = answer.Token
	for ; used < len(rows) && len(page.Rows) < r.PageSize; used++ {
		switch result := answer.Results[used]; {
		case result.Err != nil:
			return 0, fmt.Errorf("check %s: %w", batch.Questions[used].Object, result.Err)
		case result.Decision == Allowed:
			page.Rows = append(page.Rows, rows[used])
		case result.Decision == Conditional:
			page.Conditional++
		}
	}
	last := rows[used-1]
	page.Next = &last
	return used, nil
}
