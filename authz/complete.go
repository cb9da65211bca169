package authz

import (
	"cmp"
	"context"
	"errors"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A CompleteRequest asks for the objects whose ID matches Query.
type CompleteRequest struct {
	// Type limits the search to one object type. By default it covers all types of the schema.
	Type string
	// Query holds up to maxQueryWords words, separated by spaces. An ID matches if it contains all of them,
	// ignoring case.
	Query string
	// Limit is the maximum number of objects. It must be at least 1.
	Limit       int
	Consistency Consistency

	// maxVersions replaces maxCompleteVersions in tests.
	maxVersions int
}

// A Completion is the result of CompleteID. It lists objects that occur in a stored tuple, either as the
// object or as the subject.
type Completion struct {
	// Objects holds the best matches, sorted by matchRank, ID and type.
	Objects []tuple.Object
	// HasMore is true if more objects match than the limit allows.
	HasMore bool
	// IsTruncated is true if the search stopped before it had read all tuples.
	IsTruncated bool
	Token       string
}

const (
	// maxCompleteVersions limits how many tuple versions one call of CompleteID scans. A scan is needed
	// because the store has no text index. Such an index would cost every tenant memory, for a feature that
	// only interactive users need.
	maxCompleteVersions = 1 << 22
	// bytesPerVersion accounts for long IDs: comparing this many bytes of an ID counts as scanning one more
	// tuple version.
	bytesPerVersion = 32
)

// CompleteID returns the objects whose IDs best match r.Query, for autocompletion. It looks up exact matches
// first, so they are found even if the scan for partial matches is truncated.
func (tn *Tenant) CompleteID(ctx context.Context, r CompleteRequest) (*Completion, error) {
	matches, err := newIDMatches(r.Query, r.Limit)
	if err != nil {
		return nil, err
	}
	view, g, err := tn.viewAndGraph(ctx, r.Consistency)
	if err != nil {
		return nil, err
	}
	if r.Type != "" {
		if err := checkFilter(g, tuple.Filter{Type: r.Type}); err != nil {
			err.Field = "type"
			return nil, err
		}
	}

	t := &task{scheduler: tn.service.scheduler}
	defer t.release()

	out := &Completion{Token: tn.log.token(view)}
	versions := 0
	// spend counts n more scanned tuple versions, and periodically yields to the scheduler. Once it has
	// failed, it keeps returning the same error.
	spend := func(n int) error {
		versions += n
		if err == nil && versions%store.ScanStep < n {
			err = t.Pause(ctx)
			if err == nil && versions >= cmp.Or(r.maxVersions, maxCompleteVersions) {
				err = errTruncated
			}
		}
		return err
	}
	pause := func() error { return spend(store.ScanStep) }

	// Collect the types to search, and the objects whose ID equals the query.
	var names []string
	var types []store.Sym
	for _, d := range g.Schema().Definitions {
		if r.Type != "" && r.Type != d.Name {
			continue
		}
		names = append(names, d.Name)
		types = append(types, view.Symbols().Lookup(d.Name))
		if o := (tuple.Object{Type: d.Name, ID: r.Query}); tuple.ValidID(o.ID) && occursInTuple(view, o, pause) {
			matches.consider(o)
		}
	}

	// Scan for the other IDs.
	scanErr := view.Objects(types, pause, func(typ int, n store.ObjectID) {
		_, id := view.ObjectName(n)
		if id != r.Query && spend(len(id)/bytesPerVersion) == nil {
			matches.consider(tuple.Object{Type: names[typ], ID: id})
		}
	})
	err = cmp.Or(err, scanErr)
	out.IsTruncated = errors.Is(err, errTruncated)
	if err != nil && !out.IsTruncated {
		return nil, contextError(err)
	}

	for _, m := range matches.best {
		out.Objects = append(out.Objects, m.object)
	}
	out.HasMore = matches.hasMore
	return out, nil
}

// errTruncated ends a completion that has read too many versions.
var errTruncated = errors.New("the completion has read too many versions")

// occursInTuple reports whether o is the object or the subject of a stored tuple. If pause returns an error,
// the search stops and the result is false.
func occursInTuple(v store.View, o tuple.Object, pause func() error) (found bool) {
	for _, f := range []tuple.Filter{{Type: o.Type, ID: o.ID}, {SubjectType: o.Type, SubjectID: o.ID}} {
		err := v.Scan(f, nil, pause, func(tuple.Tuple) bool {
			found = true
			return false
		})
		if found || err != nil {
			break
		}
	}
	return found
}
