package impact

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Risk says whether deleting a tuple may give access. Higher values are more restrictive.
type Risk uint8

const (
	// RiskNone means that the deletion can only take access away.
	RiskNone Risk = iota
	// RiskOrder means that the tuple leads to an exclusion. Its deletion gives no access if all such tuples
	// are deleted in one write, and no earlier than those with RiskNone.
	RiskOrder
	// RiskUnknown means that the search was cut short.
	RiskUnknown
	// RiskGain means that the deletion may give somebody access, now or later, in some caveat context.
	RiskGain
	// RiskBan means that the schema uses the tuple's relation only to take access away.
	RiskBan
)

// IsSafe reports whether a tuple with this risk can be deleted.
func (r Risk) IsSafe() bool { return r <= RiskOrder }

// RaiseRisks examines the deletion of those tuples whose risk is safe, and raises the risks that are too low. The
// tuples must be stored in v and have the same subject. risks is parallel to tuples. Of q, RaiseRisks uses Old,
// which must equal New, and Now, Limits, Scheduler and Reads.
//
// Keeping a tuple can make the deletion of another one unsafe. So the result holds only if isStable is set, which
// means that no tuple has become unsafe. Otherwise call RaiseRisks again.
func RaiseRisks(ctx context.Context, v store.View, q *Question, tuples []tuple.Tuple, risks []Risk) (isStable bool, err error) {
	return raiseRisks(ctx, v, q, &removal{}, tuples, risks)
}

// RaiseObjectRisks works like RaiseRisks, for tuples that have object as their object or in their subject. Their deletion
// may affect any subject. Only a tuple that bans the object itself from another object gets RiskBan.
func RaiseObjectRisks(ctx context.Context, v store.View, q *Question, object tuple.Object, tuples []tuple.Tuple, risks []Risk) (isStable bool, err error) {
	return raiseRisks(ctx, v, q, &removal{deletesObject: true, object: object}, tuples, risks)
}

func raiseRisks(ctx context.Context, v store.View, q *Question, r *removal, tuples []tuple.Tuple, risks []Risk) (isStable bool, err error) {
	m, err := newModel(ctx, v, q)
	if err != nil {
		return false, err
	}
	r.evaluator = evaluator{comparison: &comparison{Question: q, ctx: ctx, view: v, model: m}, yield: func(struct{}) bool { return true }}
	r.below, r.negated, r.risks = map[atomKey][]atomKey{}, map[atomKey][]atomKey{}, map[atomKey]Risk{}
	r.findNegations(tuples, risks)
	r.checkNegations()
	if r.err != nil && !errors.Is(r.err, errSpent) {
		return false, r.err
	}
	isStable = true
	for i, t := range tuples {
		if i%perPause == perPause-1 {
			if err := pause(ctx, q.Scheduler); err != nil {
				return false, err
			}
		}
		if risks[i].IsSafe() && r.Old.HasShape(t.Key()) {
			risks[i] = max(risks[i], r.riskOf(t))
			isStable = isStable && risks[i].IsSafe()
		}
	}
	return isStable, nil
}

// removal is the state of RaiseRisks. Deleting a tuple can lower the atoms that use it, and those that use
// them. An atom can rise only if it negates such an atom, so only those atoms are checked.
type removal struct {
	evaluator
	// deletesObject says that the tuples are those of object. Otherwise they are those of subject.
	deletesObject bool
	object        tuple.Object
	subject       tuple.Subject
	// hidden holds an override for each tuple that is to be deleted.
	hidden []graph.Override
	// below maps each atom that the deletion may lower to the atoms and tuples that it uses for that.
	below map[atomKey][]atomKey
	// negated maps each atom that the deletion may raise to the atoms and tuples that it negates.
	negated map[atomKey][]atomKey
	// queue holds the keys of below, and negations those of negated, in the order in which they were found.
	queue, negations []atomKey
	risks            map[atomKey]Risk
}

// tupleKey returns the key that represents t among the atoms, together with the other deleted tuples of its
// object and relation. No relation has such a name.
func tupleKey(t tuple.Tuple) atomKey { return atomKey{t.Object, "@" + t.Relation} }

// relationOfTupleKey returns the relation of a tupleKey, or "" for the key of an atom.
func relationOfTupleKey(key atomKey) string {
	_, relation, _ := strings.Cut(key.name, "@")
	return relation
}

// findNegations follows the tuples with a safe risk to the atoms that negate them.
func (r *removal) findNegations(tuples []tuple.Tuple, risks []Risk) {
	leadsToNegation := r.membersBelowNegations()
	link := func(from, to atomKey, isNegated bool) {
		switch {
		case isNegated && r.grow(atomSize):
			if r.negated[to] == nil {
				r.negations = append(r.negations, to)
			}
			r.negated[to] = append(r.negated[to], from)
		case !isNegated && leadsToNegation[to.member()] && r.grow(atomSize):
			if r.below[to] == nil {
				r.queue = append(r.queue, to)
			}
			r.below[to] = append(r.below[to], from)
		}
	}
	isLinked := map[atomKey]bool{}
	for i, t := range tuples {
		if !r.spend(1) || !risks[i].IsSafe() || !r.Old.HasShape(t.Key()) || r.isBan(t) {
			continue
		}
		r.subject = t.Subject
		r.hidden = append(r.hidden, graph.Hide(t.Key()))
		if isLinked[tupleKey(t)] {
			continue
		}
		isLinked[tupleKey(t)] = true
		for _, reader := range r.model.readers[Member{t.Object.Type, t.Relation}] {
			link(tupleKey(t), atomKey{t.Object, reader.member.Name}, reader.isNegated || reader.isAll)
			if reader.isAll {
				// Deleting the last tuple of .all() lowers it.
				link(tupleKey(t), atomKey{t.Object, reader.member.Name}, false)
			}
		}
	}
	for i := 0; i < len(r.queue) && r.spend(1); i++ {
		from := r.queue[i]
		for _, e := range r.model.usedBy[from.member()] {
			switch {
			case !e.isNegated && !leadsToNegation[e.user]:
				// Whatever uses this member can only lose access.
			case e.via == "":
				link(from, atomKey{from.object, e.user.Name}, e.isNegated)
			default:
				r.scan(e.filter(from), func(t tuple.Tuple) { link(from, atomKey{t.Object, e.user.Name}, e.isNegated) })
			}
		}
	}
}

// membersBelowNegations returns the members that the right side of an exclusion depends on.
func (r *removal) membersBelowNegations() map[Member]bool {
	var work []Member
	for used, edges := range r.model.usedBy {
		if slices.ContainsFunc(edges, func(e edge) bool { return e.isNegated }) {
			work = append(work, used)
		}
	}
	found := map[Member]bool{}
	for i := 0; i < len(work); i++ {
		if !found[work[i]] {
			found[work[i]] = true
			for _, e := range r.model.uses[work[i]] {
				work = append(work, e.used)
			}
		}
	}
	return found
}

// checkNegations gives a risk to everything below each atom that the deletion may raise.
func (r *removal) checkNegations() {
	if len(r.negated) == 0 || r.err != nil || r.isCut {
		return
	}
	var mayRise func(atomKey) bool
	if r.deletesObject {
		mayRise = newObjectRemoval(r).mayRise
	} else {
		hidden := r.Old.ShareContextual(r.ctx, r.view, &graph.Question{Overrides: r.hidden, Limits: r.Limits, Scheduler: r})
		mayRise = func(key atomKey) bool { return r.subjectMayGain(key, hidden) }
	}
	for _, key := range r.negations {
		work := r.negated[key]
		risk := RiskOrder
		if mayRise(key) {
			risk = RiskGain
		}
		for i := 0; i < len(work) && r.spend(1); i++ {
			if r.risks[work[i]] < risk {
				r.risks[work[i]] = risk
				work = append(work, r.below[work[i]]...)
			}
		}
	}
}

// subjectMayGain reports whether the subject may gain an atom by the deletion. It checks once for each period between
// the expiries that matter. A decision without a context that is not conditional holds in every context.
func (r *removal) subjectMayGain(key atomKey, hidden *graph.SharedContextual) bool {
	for now := r.Now; now < tuple.Forever; {
		q := &graph.Question{Object: key.object, Permission: key.name, Subjects: []tuple.Subject{r.subject}, Now: now, Limits: r.Limits, Scheduler: r}
		changed := *q
		changed.Overrides, changed.Shared = r.hidden, hidden
		outcome, until := r.answer(&changed)
		if outcome != graph.OutcomeDenied {
			outcome, until = r.answer(q)
			if outcome != graph.OutcomeAllowed {
				return true
			}
		}
		now = until
	}
	return false
}

// answer returns the outcome of q, and the time until which it holds. Every error is OutcomeFailed.
func (r *removal) answer(q *graph.Question) (outcome graph.Outcome, until int64) {
	if r.err != nil {
		return graph.OutcomeFailed, 0
	}
	a, err := r.Old.Check(r.ctx, r.view, q)
	r.settle(a.Reads + perDecision)
	outcome, ok := r.outcomeOf(a.Decision, err)
	if !ok {
		return graph.OutcomeFailed, 0
	}
	return outcome, a.Until
}

func (r *removal) polarity(t tuple.Tuple) schema.Polarity {
	return r.Old.Dependencies().Polarity(t.Object.Type, t.Relation)
}

// affectsOthers reports whether t leads to subjects other than its own, because it has a userset or an arrow follows it.
func (r *removal) affectsOthers(t tuple.Tuple) bool {
	isArrow := func(reader reader) bool { return reader.target != "" }
	return t.Subject.Relation != "" || slices.ContainsFunc(r.model.readers[Member{t.Object.Type, t.Relation}], isArrow)
}

// isBan reports whether t bans the subject or object that is being removed. Such a tuple is always kept.
func (r *removal) isBan(t tuple.Tuple) bool {
	if r.deletesObject && (t.Object == r.object || r.affectsOthers(t)) {
		return false
	}
	return r.polarity(t) == schema.Denies
}

// riskOf returns the risk of a tuple after the search.
func (r *removal) riskOf(t tuple.Tuple) Risk {
	risk := r.risks[tupleKey(t)]
	switch {
	case r.isBan(t):
		return RiskBan
	case r.polarity(t) != schema.Grants && (r.err != nil || r.isCut):
		return RiskUnknown
	case risk == RiskOrder && !r.deletesObject && r.affectsOthers(t):
		// The tuple also excludes other subjects, which have not been checked.
		return RiskGain
	}
	return risk
}
