package authz

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/pemba-authz/pemba/proto/apierr"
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

// CompleteID returns the objects whose IDs best match request.Query, for autocompletion. It looks up exact matches
// first, so they are found even if the scan for partial matches is truncated.
func (tn *Tenant) CompleteID(ctx context.Context, request CompleteRequest) (*Completion, error) {
	matches, err := newIDMatches(request.Query, request.Limit)
	if err != nil {
		return nil, err
	}
	view, g, err := tn.viewAndGraph(ctx, request.Consistency)
	if err != nil {
		return nil, err
	}
	if request.Type != "" {
		if err := checkFilter(g, tuple.Filter{Type: request.Type}); err != nil {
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
			if err == nil && versions >= cmp.Or(request.maxVersions, maxCompleteVersions) {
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
		if request.Type != "" && request.Type != d.Name {
			continue
		}
		names = append(names, d.Name)
		types = append(types, view.Symbols().Lookup(d.Name))
		if o := (tuple.Object{Type: d.Name, ID: request.Query}); tuple.ValidID(o.ID) && occursInTuple(view, o, pause) {
			matches.consider(o)
		}
	}

	// Scan for the other IDs.
	scanErr := view.Objects(types, pause, func(typ int, n store.ObjectID) {
		_, id := view.ObjectName(n)
		if id != request.Query && spend(len(id)/bytesPerVersion) == nil {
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

// maxQueryWords limits the number of words in an ID search, because every word is compared with every ID.
const maxQueryWords = 4

// A matchRank ranks how well an ID matches a search query. Lower ranks are better.
type matchRank uint8

const (
	matchesExactly matchRank = iota
	matchesExceptForCase
	matchesBeginning
	matchesPart
)

type idMatch struct {
	rank   matchRank
	object tuple.Object
}

func compareMatches(a, b idMatch) int {
	return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.object.ID, b.object.ID), cmp.Compare(a.object.Type, b.object.Type))
}

// idMatches collects the objects whose IDs best match a search query.
type idMatches struct {
	query string
	// words holds the case-folded words of the query. It has at least one element, which may be "".
	words []string
	limit int
	// best is sorted by compareMatches, and has at most limit elements.
	best []idMatch
	// hasMore is true if there were more than limit matches.
	hasMore bool
}

// newIDMatches returns an empty list of up to limit matches. It fails if the query has too many words.
func newIDMatches(query string, limit int) (*idMatches, error) {
	words := strings.Fields(foldCase(query))
	if len(words) > maxQueryWords {
		return nil, &Error{
			Reason:  apierr.InvalidField,
			Field:   "query",
			Message: fmt.Sprintf("the query has %d words", len(words)),
			Fix:     fmt.Sprintf("use at most %d", maxQueryWords),
		}
	}
	if len(words) == 0 {
		words = []string{""}
	}
	return &idMatches{query: query, words: words, limit: limit}, nil
}

// consider adds o if its ID contains all words of the query, and is among the best matches so far.
func (m *idMatches) consider(o tuple.Object) {
	id := foldCase(o.ID)
	for _, word := range m.words {
		if !strings.Contains(id, word) {
			return
		}
	}

	match := idMatch{matchesPart, o}
	switch {
	case o.ID == m.query:
		match.rank = matchesExactly
	case id == m.words[0]:
		match.rank = matchesExceptForCase
	case strings.HasPrefix(id, m.words[0]):
		match.rank = matchesBeginning
	}

	i, _ := slices.BinarySearchFunc(m.best, match, compareMatches)
	m.best = slices.Insert(m.best, i, match)
	if len(m.best) > m.limit {
		m.best = m.best[:m.limit]
		m.hasMore = true
	}
}

// foldCase normalizes text for case-insensitive comparison. It converts to upper case first, because some
// letters, such as the Greek sigma, have two lower-case forms.
func foldCase(text string) string {
	return strings.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, text)
}
