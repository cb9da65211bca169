package authz

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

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
