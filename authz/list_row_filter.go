package authz

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/predicate"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// defaultFilterValues is the default for RowFilterRequest.MaxValues. All common database drivers accept
	// this many parameters.
	defaultFilterValues = 10_000
	// maxFilterValues is the upper bound for RowFilterRequest.MaxValues, because a filter is held in memory
	// and sent as one message.
	maxFilterValues  = 100_000
	maxFilterColumns = 32
)

// A RowFilterRequest asks which rows of an application's table a subject may access. Its fields have the same meaning as in
// ListObjectsRequest and graph.FilterOptions.
type RowFilterRequest struct {
	Type, Permission    string
	Subject             tuple.Subject
	Context             map[string]any
	Contextual          []tuple.Tuple
	ContextualRelations ContextualRelations
	Consistency         Consistency

	Columns []string
	Within  *graph.ColumnValues
	// MaxValues is the maximum number of values in the filter. The default is 10,000.
	MaxValues int
}

// A RowFilter is a predicate for an application's database.
type RowFilter struct {
	graph.RowFilter
	// Token is the consistency token of the view, and Time is the time of its decisions in Unix nanoseconds.
	Token string
	Time  int64
}

// RowFilter returns a predicate that selects the rows of an application's table on which the subject has the
// permission. See graph.Graph.RowFilter. Errors have type *Error.
func (tn *Tenant) RowFilter(ctx context.Context, r RowFilterRequest) (_ *RowFilter, err error) {
	r.MaxValues = cmp.Or(r.MaxValues, defaultFilterValues)
	if err := r.checkLimits(); err != nil {
		return nil, err
	}

	var ev Evaluator
	entry := r.entry()
	defer func() { ev.recordList(ctx, &entry, err) }()
	if err := ev.open(ctx, tn, ModelSelector{}, r.Consistency); err != nil {
		return nil, err
	}

	// There is no need to check the filter's columns separately. A partial replica has either all tuples of a
	// type or none, so checking the permission covers them.
	if err := ev.gaps.requireUnaffected(ev.graph, r.Type, r.Permission); err != nil {
		return nil, err
	}
	if err := r.ContextualRelations.verify(ev.graph, ev.view, r.Subject); err != nil {
		return nil, err
	}

	t := task{scheduler: tn.service.scheduler}
	defer t.release()
	q := graph.ObjectsQuery{
		Type:       r.Type,
		Permission: r.Permission,
		Subjects:   []tuple.Subject{r.Subject},
		Context:    r.Context,
		Contextual: r.Contextual,
		Now:        ev.Time,
		Limits:     tn.service.opts.Limits,
		Scheduler:  &t,
	}
	options := graph.FilterOptions{Columns: r.Columns, Single: ev.view.SingleRelations(), Within: r.Within, Limit: r.MaxValues}

	filter, cost, err := ev.graph.RowFilter(ctx, ev.view, &q, options)
	entry.Reads = cost.Reads
	if err != nil {
		return nil, r.filterError(ctx, err)
	}
	entry.Count = filter.Predicate.Size()
	return &RowFilter{RowFilter: filter, Token: ev.Token, Time: ev.Time}, nil
}

func (r *RowFilterRequest) checkLimits() error {
	switch {
	case r.MaxValues < 0 || r.MaxValues > maxFilterValues:
		return &Error{
			Reason:  apierr.InvalidField,
			Field:   "max_values",
			Value:   fmt.Sprint(r.MaxValues),
			Message: fmt.Sprintf("a row filter has at most %d values", maxFilterValues),
			Fix:     "use a lower max_values",
		}
	case len(r.Columns) > maxFilterColumns:
		return &Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitItemCount,
			Limit:   maxFilterColumns,
			Field:   "columns",
			Message: fmt.Sprintf("%d columns exceed the limit of %d", len(r.Columns), maxFilterColumns),
			Fix:     "list only columns that the permission uses",
		}
	case r.Within != nil && len(r.Within.IDs) > maxFilterValues:
		return &Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitItemCount,
			Limit:   maxFilterValues,
			Field:   "within.ids",
			Message: fmt.Sprintf("%d IDs exceed the limit of %d", len(r.Within.IDs), maxFilterValues),
			Fix:     "pass fewer IDs, or use a column with fewer values",
		}
	}
	return nil
}

// entry describes r for the decision log.
func (r *RowFilterRequest) entry() decisionlog.Entry {
	return decisionlog.Entry{List: "filter", Type: r.Type, Permission: r.Permission, Subject: r.Subject, Context: r.Context, Contextual: r.Contextual}
}

// filterError converts an error of graph.Graph.RowFilter.
func (r *RowFilterRequest) filterError(ctx context.Context, err error) *Error {
	tooLarge, ok := errors.AsType[*graph.FilterSizeError](err)
	if !ok {
		return listError(ctx, err)
	}

	var fixes []string
	if len(tooLarge.WithinColumns) > 0 {
		fixes = append(fixes, `use "within" to restrict it to fewer values of `+strings.Join(tooLarge.WithinColumns, " or "))
	}
	if tooLarge.Column == predicate.IDColumn && tooLarge.Fallback == "" {
		fixes = append(fixes, "add the relations that grant or revoke access as columns")
	}
	if r.MaxValues < maxFilterValues {
		fixes = append(fixes, "raise max_values")
	}

	fix := "check your query's rows in batches instead"
	if len(fixes) > 0 {
		fix = strings.Join(fixes, ", ") + ", or " + fix
	}
	return &Error{Reason: apierr.RowFilterTooLarge, Message: tooLarge.Error(), Fix: fix, Metadata: map[string]string{"column": tooLarge.Column}, Err: err}
}
