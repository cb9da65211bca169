package oracle_test

import (
	"io"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/graph/render"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// verifyCheck compares Check with the oracle, and verifies the parts of the result that a cache relies on.
func (r *reading) verifyCheck(q graph.Query) {
	a, err := r.Graph.Check(r.T.Context(), r.view, &q)
	got, want := oracletest.NewResult(a, err).Value, r.table[oracle.Atom{q.Object, q.Permission}].Value()
	if got != want && r.hasResult(err) {
		r.fail("got %v, want %v", got, want)
	}
	r.expect(got, want, err)
	if err != nil || len(r.Schema.Caveats) == 0 {
		return
	}
	q.Now = min(max(random.Time(r.Rand), a.Since), a.Until-1)
	r.expect(r.check(q), got, "at the time", q.Now)
}

func (r *reading) verifyObjects(q graph.Query) {
	listed, err := objectsOf(q).all(r.Graph, r.view)
	if !r.hasResult(err) {
		return
	}
	for atom, want := range r.table {
		if atom.Object.Type == q.Object.Type && atom.Relation == q.Permission {
			r.expect(listed[atom.Object.ID].Value, want.Value(), atom)
			delete(listed, atom.Object.ID)
		}
	}
	if len(listed) > 0 {
		r.fail("got the unknown objects %v, want none", listed)
	}
}

func (r *reading) verifySubjects(q graph.Query) {
	subject := q.Subjects[0]
	listed, err := subjectsOf(q).all(r.Graph, r.view)
	if !r.hasResult(err) {
		return
	}
	for _, o := range r.someObjects(subject.Type) {
		got, isListed := listed[o.ID]
		if !isListed {
			got = listed[tuple.Wildcard]
		}
		subject.ID = o.ID
		q.Subjects = []tuple.Subject{subject}
		r.expect(got.Value, r.check(q), subject)
	}
}

// verifyExpansion evaluates the tree for the subjects of the query.
func (r *reading) verifyExpansion(q graph.Query) {
	tree, _, err := r.Graph.Expand(r.T.Context(), r.view, &graph.ExpandQuery{
		Object: q.Object, Permission: q.Permission, Context: q.Context, Contextual: q.Contextual, Now: q.Now, Depth: -1,
	})
	if !r.hasResult(err) {
		return
	}
	trees := map[oracle.Atom]*graph.Tree{}
	collect(trees, tree, tuple.Object{})
	for atom, got := range oracle.SolveTrees(r.Caveats, &q, trees) {
		r.expect(got.Value(), r.table[atom].Value(), atom)
	}
}

// reasonOf returns the reason for q, or nil if the check has exceeded its read limit.
func (r *reading) reasonOf(q *graph.Query) *reason.Reason {
	why, err := reason.Explain(r.T.Context(), r.Graph, r.view, q)
	if why.Root == nil && !r.hasResult(err) {
		return nil
	}
	return why
}

// verifyExplanation requires that whatever an explanation shows is true, however much it leaves out.
func (r *reading) verifyExplanation(q graph.Query) {
	why := r.reasonOf(&q)
	if why == nil {
		return
	}
	for steps := []*graph.Step{why.Root}; len(steps) > 0; steps = append(steps[1:], steps[0].Children...) {
		if s := steps[0]; s.Relation != "" && s.Outcome != graph.OutcomeSkipped {
			r.expect(values[s.Outcome], r.table[oracle.Atom{s.Object, s.Relation}].Value(), s.Object, s.Relation)
		}
	}
	if why.String() == "" || render.Explanation(io.Discard, why.Explanation) != nil {
		r.fail("got no text")
	}
	if why.Err != "" || why.Decision != graph.Allowed {
		return
	}
	grants, err := reason.FindGrants(r.T.Context(), r.Graph, r.view, &q, reason.MaxGrants)
	if r.hasResult(err) && len(grants.Access) == 0 && !grants.HasMore {
		r.fail("got a complete list without grants, want one for an allowed subject")
	}
}

// verifyRemedies requires that each remedy reverses the decision, and has the side effects that it names.
func (r *reading) verifyRemedies(q graph.Query) {
	q.Subjects = q.Subjects[:1]
	why := r.reasonOf(&q)
	if why == nil || !r.hasResult(why.FindRemedies(r.T.Context(), r.Graph, r.view, &q)) {
		return
	}
	want, text := oracle.Allowed, why.String()
	if why.Decision == graph.Allowed {
		want = oracle.Denied
	}
	for _, remedy := range why.Remedies {
		q.Overrides = remedy.Changes
		r.expect(r.check(q), want, text)
		r.verifyExamples(&remedy.Impact, remedy.Changes)
	}
}

// verifyReviews reviews the object of q, both line by line and grouped by subject. It also reviews the
// subject of q.
func (r *reading) verifyReviews(q graph.Query) {
	subject, object := tuple.Subject{Type: q.Subjects[0].Type, ID: q.Subjects[0].ID}, tuple.Subject{Type: q.Object.Type, ID: q.Object.ID}
	for _, query := range []review.Query{
		{Scope: review.OfObject, Target: object}, {Scope: review.OfObject, Target: object, BySubject: true}, {Scope: review.OfSubject, Target: subject},
	} {
		query.Permissions = []review.Permission{{Type: q.Object.Type, Name: q.Permission}}
		query.MaxRows, query.Time, query.Now, query.Limits = 12, time.Hour, q.Now, q.Limits
		result, err := review.Run(r.T.Context(), r.Graph, r.view, &query, graph.LeaseFrom(r.T.Context(), nil))
		if !r.hasResult(err) {
			continue
		}
		rows := result.Rows
		for _, s := range result.Subjects {
			rows = append(rows, s.Rows...)
		}
		hasRow := false
		for _, row := range rows {
			r.expect(values[row.Outcome], r.checkAccess(row.Object, row.Permission, row.Subject), row)
			if row.Outcome == graph.OutcomeAllowed && len(row.Paths) == 0 && !row.HasMorePaths {
				r.fail("got %+v, want a path or HasMorePaths", row)
			}
			hasRow = hasRow || (row.Object == q.Object && (row.Subject == subject || row.Subject == tuple.Subject{Type: subject.Type, ID: tuple.Wildcard}))
		}
		if !hasRow && result.Incomplete == "" {
			r.expect(oracle.Denied, r.checkAccess(q.Object, q.Permission, subject), "no row in", query)
		}
	}
}

// verifyImpact previews a random write. What it reports must be true, and a complete result must miss nothing.
func (r *reading) verifyImpact(q graph.Query) {
	changes := graph.Writes(random.Tuples(r.Rand, r.Schema, 6, false)...)
	for _, t := range sample(r, r.Tuples[r.rev], 3) {
		if !oracletest.HasOverride(changes, t.Key()) {
			changes = append(changes, graph.Hide(t.Key()))
		}
	}
	subject, member := q.Subjects[0], impact.Member{Type: q.Object.Type, Name: q.Permission}
	isReported := map[tuple.Object]bool{}
	result, err := impact.Compare(r.T.Context(), r.view, &impact.Query{
		Old: r.Graph, New: r.Graph, Tuples: changes, Now: q.Now, Limits: q.Limits, Reads: maxReads, Examples: 3, Relation: member, Subject: subject,
		Include: func(a impact.Access) bool {
			isReported[a.Object] = isReported[a.Object] || (a.Subject == subject && a.Permission == q.Permission)
			return true
		},
	})
	if !r.hasResult(err) {
		return
	}
	r.verifyExamples(result, changes)
	if slices.ContainsFunc(result.Permissions, func(p impact.Permission) bool { return p.Member == member && !p.IsComplete }) {
		return
	}
	for _, o := range r.someObjects(q.Object.Type) {
		if !isReported[o] {
			r.expect(r.checkAccess(o, q.Permission, subject, changes...), r.checkAccess(o, q.Permission, subject), o, "is not in the impact of", changes)
		}
	}
}

// verifyExamples checks some examples of an impact before and after the changes.
func (r *reading) verifyExamples(result *impact.Result, changes []graph.Override) {
	var examples []impact.Access
	for _, p := range result.Permissions {
		examples = slices.Concat(examples, p.Gained.Sample, p.Lost.Sample, p.Uncertain.Sample)
	}
	for _, a := range sample(r, examples, 5) {
		r.expect(values[a.Before], r.checkAccess(a.Object, a.Permission, a.Subject), a, "before", changes)
		r.expect(values[a.After], r.checkAccess(a.Object, a.Permission, a.Subject, changes...), a, "after", changes)
	}
}

// verifyOffboarding previews the deletion of a subject's grants. It must grant nothing, and an orphan must have no holder.
func (r *reading) verifyOffboarding(q graph.Query) {
	subject := q.Subjects[0]
	q.Overrides = r.plainGrants(subject)
	for _, o := range r.someObjects(q.Object.Type) {
		if r.checkAccess(o, q.Permission, subject) == oracle.Denied {
			r.expect(r.checkAccess(o, q.Permission, subject, q.Overrides...), oracle.Denied, o, "after", q.Overrides)
		}
	}
	if _, err := reason.FindKept(r.T.Context(), r.Graph, r.view, graph.Query{Overrides: sample(r, q.Overrides, 2), Now: q.Now, Limits: q.Limits}); err != nil {
		r.fail("find the access that remains: %v", err)
	}

	// This search has no limit on its reads. Its results must be right wherever the time limit ends it.
	query := &review.Query{Overrides: q.Overrides, Now: q.Now, Limits: q.Limits, Time: 200 * time.Millisecond}
	orphans, _, err := review.FindOrphans(r.T.Context(), r.Graph, r.view, query, graph.LeaseFrom(r.T.Context(), nil))
	holders := r.someObjects(subject.Type)
	if !r.hasResult(err) {
		return
	}
	for _, orphan := range orphans[:min(len(orphans), 5)] {
		for _, o := range holders {
			if got := r.checkAccess(orphan.Object, orphan.Permission, tuple.Subject{Type: o.Type, ID: o.ID}, q.Overrides...); got != oracle.Failed {
				r.expect(got, oracle.Denied, o, "holds the orphan", orphan)
			}
		}
	}
}

// plainGrants returns the deletions of the subject's tuples in relations that can only grant.
func (r *reading) plainGrants(subject tuple.Subject) (deletions []graph.Override) {
	for _, t := range r.Tuples[r.rev] {
		if t.Subject == subject && r.Graph.HasShape(t.Key()) && r.Graph.Dependencies().Polarity(t.Object.Type, t.Relation) == schema.Grants {
			deletions = append(deletions, graph.Hide(t.Key()))
		}
	}
	return deletions
}
