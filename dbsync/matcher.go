package dbsync

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// noCondition is shared by all rows that have neither a caveat nor an expiry.
var noCondition = &condition{}

// A matcher finds the differences between the source's rows and pemba's tuples for one shape. Add all rows
// first, then the stored tuples, and then call finish. The matcher keeps the rows in memory, so neither side
// has to be sorted. It does no I/O.
type matcher struct {
	rules *rules
	shape tuple.Shape
	// keys selects the tuples to compare.
	keys keySet
	// now is the current time in Unix nanoseconds. It determines which rows have expired.
	now int64

	// wanted holds the valid rows that have not been matched with a stored tuple yet.
	wanted map[joinedPair]*condition
	// expired holds the expiry time of each row that has already expired.
	expired map[pair]int64
	// conflicting holds the pairs whose rows are valid, but cannot be merged into one tuple. It maps each
	// pair to the latest expiry of its rows. These pairs are absent from m.wanted.
	conflicting map[pair]int64
	// bad holds the invalid rows. If a pair has both a valid and an invalid row, it also appears in m.wanted.
	bad map[pair]BadRow

	// undeclared holds the rows that name a relation that the sync file does not declare for their query.
	undeclared map[BadRow]bool

	stored      int
	differences []Difference
}

func newMatcher(r *rules, shape tuple.Shape, keys keySet, now time.Time) *matcher {
	return &matcher{
		rules:       r,
		shape:       shape,
		keys:        keys,
		now:         now.UnixNano(),
		wanted:      map[joinedPair]*condition{},
		expired:     map[pair]int64{},
		conflicting: map[pair]int64{},
		bad:         map[pair]BadRow{},
		undeclared:  map[BadRow]bool{},
	}
}

// matchers holds the matchers for one query, one per shape.
type matchers []*matcher

func newMatchers(r *rules, shapes []tuple.Shape, keys keySet) matchers {
	var all matchers
	for _, shape := range shapes {
		all = append(all, newMatcher(r, shape, keys, r.now()))
	}
	return all
}

// addRow passes a row to the matcher for the row's relation. If there is no such matcher, it records a bad
// row.
func (all matchers) addRow(r postgres.Row) {
	for _, m := range all {
		if m.shape.Relation == r.Relation {
			m.addRow(r)
			return
		}
	}
	problem := fmt.Sprintf("the query does not serve the relation %s", schema.QuoteWord(r.Relation))
	all[0].undeclared[BadRow{Shape: all[0].shape, Object: r.Object, Subject: r.Subject, Problem: problem}] = true
}

// addRow adds a row of the source. The same row may be added several times.
func (m *matcher) addRow(r postgres.Row) {
	p := pair{r.Object, r.Subject}
	if r.Expires != 0 && r.Expires <= m.now {
		m.expired[p] = max(m.expired[p], r.Expires)
		return
	}
	switch {
	case m.shape.IsWildcard && r.Subject != tuple.Wildcard:
		m.addBad(p, `the subject of a wildcard must be "*"`, true)
	case !m.shape.IsWildcard && !tuple.ValidID(r.Subject):
		// A check cannot ask about an invalid subject directly. The row matters only if the subject's type
		// has relations, which an arrow or a userset could follow.
		m.addBad(p, idProblem("subject", r.Subject), m.rules.hasRelations(m.shape.SubjectType))
	case !tuple.ValidID(r.Object):
		m.addBad(p, idProblem("object", r.Object), true)
	default:
		m.addIdentified(p, condition{r.Caveat, r.Context, r.Expires})
	}
}

// addIdentified adds an unexpired row whose IDs are valid. It validates the rest of the row, including the
// context.
func (m *matcher) addIdentified(p pair, c condition) {
	var err error
	c.context, err = tuple.CanonicalContext([]byte(c.context))
	if err == nil {
		err = m.rules.graph.CheckTuple(tupleOf(m.shape, p, c))
	}
	switch {
	case err != nil:
		m.addBad(p, err.Error(), true)
	case c.context != "" && c.caveat == "":
		m.addBad(p, "the row has a context, but no caveat", true)
	case m.rules.isSingle(m.shape) && !store.FitsSingle(tupleOf(m.shape, p, c)):
		m.addBad(p, "the relation is single, so its tuple cannot have a userset, a wildcard or an expiry", true)
	default:
		m.addValid(p, c)
	}
}

// addValid adds a valid row. If several rows have the same object and subject, the broadest one wins. A row
// is broader than another if its caveat and expiry are no more restrictive. The result does not depend on the
// order of the rows.
func (m *matcher) addValid(p pair, c condition) {
	key := p.join()
	if latest, isConflicting := m.conflicting[p]; isConflicting {
		// The earlier rows conflict with each other. The new row resolves the conflict only if it has no
		// caveat, and lasts at least as long as all of them.
		if !(condition{expires: latest}).implies(c) {
			m.conflicting[p] = laterExpiry(latest, c.expires)
			return
		}
		delete(m.conflicting, p)
	}
	switch earlier := m.wanted[key]; {
	case c == condition{}:
		m.wanted[key] = noCondition
	case earlier == nil || earlier.implies(c):
		m.wanted[key] = new(c)
	case !c.implies(*earlier):
		m.conflicting[p] = laterExpiry(earlier.expires, c.expires)
		delete(m.wanted, key)
	}
}

// laterExpiry returns the later of two expiry times. Zero means "never".
func laterExpiry(a, b int64) int64 {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

// addBad records a bad row. canMatter is true if a check could depend on the tuple that the row was meant to
// produce.
func (m *matcher) addBad(p pair, problem string, canMatter bool) {
	// If a pair has several problems, report the same one regardless of the order of the rows.
	if earlier, isBad := m.bad[p]; !isBad || problem < earlier.Problem {
		m.bad[p] = BadRow{Shape: m.shape, Object: p.object, Subject: p.subject, Problem: problem, HoldsBackGrants: canMatter && !m.rules.onlyGrants(m.shape)}
	}
}

// endRows turns the conflicting pairs into bad rows, once all rows have been added. Later calls do nothing.
func (m *matcher) endRows() {
	for p := range m.conflicting {
		m.addBad(p, "several rows have different caveats or contexts, and none of them covers the others", true)
		row := m.bad[p]
		row.mayHeal = slices.ContainsFunc(m.rules.restrictions(m.shape), func(t schema.TypeRestriction) bool { return t.Expiration })
		m.bad[p] = row
	}
	m.conflicting = nil
}

// addStored adds a tuple that was read from pemba. Each tuple must be added only once. Tuples of other shapes
// are ignored.
func (m *matcher) addStored(t tuple.Tuple) {
	if t.Shape() != m.shape {
		return
	}
	m.endRows()
	m.stored++
	p := pairOf(&t)
	key := p.join()
	want, isWanted := m.wanted[key]
	delete(m.wanted, key)
	switch {
	case isWanted && *want == conditionOf(&t):
		// The two sides agree.
	case isWanted:
		m.differences = append(m.differences, Difference{Kind: Changed, Tuple: tupleOf(m.shape, p, *want), Stored: new(t)})
	case m.bad[p].HoldsBackGrants:
		// The old tuple stays until its row is fixed.
	case !t.ExpireTime.IsZero() && t.ExpireTime.UnixNano() == m.expired[p]:
		// The row has expired, so let the tuple expire by itself. Deleting it could end a ban early if the
		// clocks are ahead.
	default:
		m.differences = append(m.differences, Difference{Kind: Extra, Tuple: t})
	}
}

// earlyBanProblem describes a ban that appears expired only because the cluster's clock is ahead. The row
// becomes valid again when the clock is corrected.
const earlyBanProblem = "the row has not expired, but the cluster's time is ahead and has passed its expiry"

// dropEarlyBans removes the bans that the cluster would wrongly treat as expired because its clock is ahead.
// It records them as bad rows instead. Here, a ban is any tuple that can revoke access when it is written.
func (m *matcher) dropEarlyBans(differences []Difference, now time.Time) []Difference {
	clusterNow := m.rules.clusterNow()
	return slices.DeleteFunc(differences, func(d Difference) bool {
		expires := d.Tuple.ExpireTime.Time()
		isEarly := d.Kind != Extra && expires.After(now) && !expires.After(clusterNow) && !m.rules.onlyGrants(m.shape)
		if isEarly {
			m.addBad(pairOf(&d.Tuple), earlyBanProblem, true)
		}
		return isEarly
	})
}

// finish returns the differences and the bad rows, sorted by object and subject.
//
// The argument now must be taken after the stored tuples were read. Otherwise a row that expired during the
// read would be reported as missing.
func (m *matcher) finish(now time.Time, marked keySet) ([]Difference, []BadRow) {
	m.endRows()
	differences := slices.Grow(m.differences, len(m.wanted))
	for key, c := range m.wanted {
		if c.expires == 0 || c.expires > now.UnixNano() {
			differences = append(differences, Difference{Kind: Missing, Tuple: tupleOf(m.shape, key.split(), *c)})
		}
	}
	differences = m.dropEarlyBans(differences, now)
	// A mark for the whole relation does not identify the changed rows, so it does not count here.
	marked.IsAll = false
	for i := range differences {
		d := &differences[i]
		d.isMarked = marked.covers(pairOf(&d.Tuple))
		d.isRevocation = m.rules.revokes(d)
		d.hasExpired = d.Tuple.ExpireTime.HasPassed(now)
	}
	slices.SortFunc(differences, func(a, b Difference) int { return pairOf(&a.Tuple).compare(pairOf(&b.Tuple)) })
	bad := slices.AppendSeq(slices.Collect(maps.Values(m.bad)), maps.Keys(m.undeclared))
	slices.SortFunc(bad, func(a, b BadRow) int {
		return cmp.Or(pair{a.Object, a.Subject}.compare(pair{b.Object, b.Subject}), cmp.Compare(a.Problem, b.Problem))
	})
	return differences, bad
}
