package store

import (
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/pemba-authz/pemba/tuple"
)

// MaxFacts is the maximum number of facts in one command. Facts also count toward MaxCommandBytes.
const MaxFacts = 50_000

// A FactKind identifies the kind of statement that a Fact makes.
type FactKind uint8

const (
	// FactStored states that Tuple is stored with exactly this caveat, context and expiry.
	FactStored FactKind = iota + 1
	// FactAbsent states that Tuple is not stored, with any caveat or expiry.
	FactAbsent
	// FactCount states that exactly Count stored tuples have the same object and shape as Tuple. Tuple's
	// subject ID must be empty or the wildcard. Together with one FactStored per tuple, it proves that a
	// tuple set has no other members.
	FactCount
)

// A Fact is a statement about stored tuples that Apply can verify with one lookup. An expired tuple counts as
// stored. A fact is not tied to a revision, so it can be verified even after the horizon has passed the view
// that produced it.
type Fact struct {
	Kind  FactKind
	Tuple tuple.Tuple
	Count int
}

// Facts are the evidence that a write's permission checks succeed. The checks keep succeeding as long as the
// facts hold and the schema is unchanged. This lets Apply verify the facts instead of evaluating the checks.
// The zero value never holds.
type Facts struct {
	Tuples []Fact
	// The facts hold only if the command's time is in [Since, Until). Both bounds are in Unix nanoseconds.
	Since, Until int64
}

// A FactSet merges the facts of several checks, without duplicates. The zero value is ready to use.
type FactSet struct {
	// Facts combines everything that was passed to Add. Before the first call to Add, it does not hold.
	Facts
	seen map[Fact]bool
}

// Add adds the facts of one check.
func (s *FactSet) Add(part Facts) {
	if s.seen == nil {
		s.seen = make(map[Fact]bool, len(part.Tuples))
		s.Since, s.Until = part.Since, part.Until
	}
	s.Since = max(s.Since, part.Since)
	s.Until = min(s.Until, part.Until)
	for _, f := range part.Tuples {
		if !s.seen[f] {
			s.seen[f] = true
			s.Tuples = append(s.Tuples, f)
		}
	}
}

// HasChecks reports whether c has a PreAllowed precondition. Such a command is called an authorized write.
func (c *Command) HasChecks() bool {
	return slices.ContainsFunc(c.Preconditions, func(p Precondition) bool { return p.Kind == PreAllowed })
}

// verifyFacts returns a failed outcome if c has checks and its facts do not hold.
func (a *applier) verifyFacts(g *generation, c *Command) Outcome {
	if !c.HasChecks() {
		return Outcome{}
	}
	if now := a.state.time; now < c.Facts.Since || now >= c.Facts.Until {
		return a.fail(CodeFactsChanged, 0, strconv.FormatInt(now, 10))
	}
	for i := range c.Facts.Tuples {
		if !g.holds(&c.Facts.Tuples[i]) {
			return a.fail(CodeFactsChanged, i, "")
		}
	}
	return Outcome{}
}

// RejectedTime returns the time of a command that failed because its facts were not valid at that time. The
// result is in Unix nanoseconds. It is 0 for all other outcomes.
func (o Outcome) RejectedTime() int64 {
	if o.Code != CodeFactsChanged {
		return 0
	}
	now, _ := strconv.ParseInt(o.Detail, 10, 64) // An empty detail yields 0.
	return now
}

// holds reports whether f is true in the latest state. Only the writer may call it.
func (g *generation) holds(f *Fact) bool {
	switch f.Kind {
	case FactStored:
		ver := g.storedVersion(f.Tuple)
		return ver != nil && g.isEqual(ver, &f.Tuple)
	case FactAbsent:
		return g.storedVersion(f.Tuple) == nil
	case FactCount:
		g.steps++
		object, shape, _ := g.parts(f.Tuple)
		if object == 0 || shape == 0 {
			return f.Count == 0
		}
		set, _ := g.tupleSetCounters(object, keyOf(shape, forward))
		return int(set.live) == f.Count
	}
	return false
}

// LastWrite returns the revision that last wrote a tuple, even if the tuple has been deleted since. The
// result may be newer than the view. It is 0 if the tuple was never written. It may also be 0 if the write is
// at or below the horizon.
func (v View) LastWrite(object ObjectID, shape ShapeID, subject ObjectID) uint64 {
	return v.g.log.createdAt(v.g.newest(object, shape, subject))
}

// LastTupleSetWrite returns the newest revision that wrote any tuple with the given object and shape. See
// LastWrite.
func (v View) LastTupleSetWrite(object ObjectID, shape ShapeID) uint64 {
	set := v.g.tupleSet(object, keyOf(shape, forward))
	if set.n == 0 {
		return 0
	}
	return v.g.log.createdAt(set.at(set.n - 1).ref())
}

func (f *Facts) append(dst []byte) []byte {
	dst = binary.AppendVarint(dst, f.Since)
	dst = binary.AppendVarint(dst, f.Until)
	dst = binary.AppendUvarint(dst, uint64(len(f.Tuples)))
	for _, fact := range f.Tuples {
		dst = append(dst, byte(fact.Kind))
		dst = appendTuple(dst, fact.Tuple)
		dst = binary.AppendUvarint(dst, uint64(fact.Count))
	}
	return dst
}

func (r *reader) facts() Facts {
	return Facts{Since: r.varint(), Until: r.varint(), Tuples: list(r, MaxFacts, minFactBytes, r.fact)}
}

func (r *reader) fact() Fact {
	return Fact{Kind: FactKind(r.byte()), Tuple: r.tuple(), Count: int(r.uvarint())}
}
