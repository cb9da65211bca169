package graph

import (
	"cmp"

	"github.com/pemba-authz/pemba/store"
)

// A rowSource describes a set of rows that can be enumerated. The set contains each row for which at least
// one of the literals might hold. Negation of the literals is ignored.
type rowSource struct {
	literals []literal
	// If isWithin is true, the literals are ignored, and the set consists of all rows that match
	// FilterOptions.Within. Rows outside that set never affect the filter.
	isWithin bool
	// index is the reverse index for listing the rows. Only suspectsOf sets it.
	index *reverseIndex
}

func (s *rowSource) add(other rowSource) {
	s.literals = append(s.literals, other.literals...)
	s.isWithin = s.isWithin || other.isWithin
}

// A suspectFinder chooses the cheapest way to enumerate the suspects. A suspect is a row whose own grants or
// bans can change the value of a formula.
type suspectFinder struct {
	b       *filterBuilder
	chooser *operandChooser
	// within is the number of rows that match FilterOptions.Within.
	within fixedEstimate
	// covers memoizes suspectFinder.cover.
	covers map[*formula]rowSource
}

// fixedEstimate is an estimator of a known size.
type fixedEstimate int

func (fixedEstimate) advance(*walk)        {}
func (e fixedEstimate) estimate() estimate { return estimate{size: int(e), isComplete: true} }

// suspectsOf returns a row source that includes every suspect of the given formula.
func (b *filterBuilder) suspectsOf(root *formula) rowSource {
	s := suspectFinder{b: b, chooser: newOperandChooser(b.reader, b.g.thresholds.MaxEstimateReads, ""), covers: map[*formula]rowSource{}}
	for _, id := range b.within.IDs {
		rows := b.rowsWith(b.columnNamed(b.within.Column), id)
		s.within += fixedEstimate(rows.MaxLen())
	}
	found := s.narrowest(s.suspects(root))
	if !found.isWithin {
		found.index = s.indexOf(found)
	}
	b.reader.narrowing.memory.release()
	return found
}

func (s *suspectFinder) suspects(f *formula) (found rowSource) {
	if f.op == opNil && f.column == nil {
		return rowSource{literals: []literal{f.literal}}
	}
	for _, operand := range f.operands {
		found.add(s.suspects(operand))
	}
	if f.op != opIntersection || (len(found.literals) == 0 && !found.isWithin) {
		return found
	}
	// Only rows that can satisfy every operand matter, so any one operand's rows will do. For example, in
	// "public & project->member", the subject's projects may have far fewer rows than there are public rows.
	return s.narrowest(append([]rowSource{found}, s.operandCovers(f)...)...)
}

// cover returns a source that includes every row for which f can be true, whether through columns or the
// row's own tuples. f.needsGrant must be true.
func (s *suspectFinder) cover(f *formula) rowSource {
	found, isCached := s.covers[f]
	switch {
	case isCached:
	case f.op == opNil:
		found.literals = []literal{f.literal}
	case f.op == opIntersection:
		found = s.narrowest(s.operandCovers(f)...)
	default:
		for _, part := range s.operandCovers(f) {
			found.add(part)
		}
	}
	s.covers[f] = found
	return found
}

func (s *suspectFinder) operandCovers(f *formula) (covers []rowSource) {
	for _, operand := range f.operands {
		if operand.needsGrant {
			covers = append(covers, s.cover(operand))
		}
	}
	return covers
}

// narrowest returns the option with the fewest rows. If FilterOptions.Within is set, the rows that it matches
// count as one more option. If there is no clear winner, narrowest returns the first option.
func (s *suspectFinder) narrowest(options ...rowSource) rowSource {
	w := s.b.reader
	if s.b.within.IsLeaf() {
		options = append(options, rowSource{isWithin: true})
	}

	// The estimators are discarded after the choice, so restore the memory count.
	defer func(bytes int64) { w.narrowing.bytes = bytes }(w.narrowing.bytes)

	var estimators []estimator
	for _, option := range options {
		switch {
		case len(options) == 1 || s.chooser.reads <= 0 || !w.canContinueSearch():
			return options[0]
		case option.isWithin:
			estimators = append(estimators, s.within)
		default:
			index := s.indexOf(option)
			s.chooser.reads -= index.size
			estimators = append(estimators, newSubjectEstimator(w, index))
		}
	}
	return options[s.chooser.narrowest(estimators)]
}

// indexOf builds a reverse index that leads from the subjects to the given rows. All edges into the goal are
// guarded.
func (s *suspectFinder) indexOf(rows rowSource) *reverseIndex {
	g := s.b.g
	builder := newReverseIndexBuilder(g, s.chooser.fromSubjects)
	builder.addGoal(s.b.r.Program)
	for _, l := range rows.literals {
		if l.target < 0 {
			builder.add(source{opProbe, g.shapes[l.shape].typ}, reverseEdge{shape: l.shape, guarded: true})
		} else {
			builder.add(source{opCall, builder.number(l.target)}, reverseEdge{shape: l.shape, hop: l.shape >= 0, guarded: true})
		}
	}
	builder.complete(1)
	return builder.index
}

// rowsWith returns an iterator over the stored tuples whose rows have the given ID in column c.
func (b *filterBuilder) rowsWith(c *filterColumn, id string) store.Iter {
	n := b.findObject(c, id)
	if !b.reader.chargeRead() || n == 0 || isLocal(n) {
		return store.Iter{}
	}
	return b.view.Reverse(n, b.g.shapes[c.shape].id)
}

// eachRow calls visit(row) for each row of a source, and stops if it returns false. The source must come from
// suspectsOf.
func (b *filterBuilder) eachRow(rows rowSource, visit func(store.ObjectID) bool) {
	if !rows.isWithin {
		err := b.runList(b.r, selection{index: rows.index, visit: visit}, nil)
		b.reader.err = cmp.Or(b.reader.err, err)
		return
	}
	for _, id := range b.within.IDs {
		for tuples := b.rowsWith(b.columnNamed(b.within.Column), id); b.reader.step(&tuples); {
			if !b.reader.chargeRead() || !visit(tuples.Version().Object) {
				return
			}
		}
	}
}
