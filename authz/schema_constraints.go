package authz

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/constraint"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// constraintsRecord is the key of the record that holds a tenant's Constraints as JSON. The single and
// acyclic relations are also stored in store.SingleRecord, where store.Apply reads them.
//
// A command that changes either record also writes the schema record. So a command that requires an unchanged
// schema implicitly requires unchanged constraints.
const constraintsRecord = store.ConstraintsRecord

// proofBytes estimates the memory needed to prove one invariant. Package prove enforces the actual limit.
const proofBytes = 32 << 20

type (
	// Constraints are the rules that are stored with a schema: single relations, acyclic relations and
	// invariants.
	Constraints = constraint.Set
	// A ConstraintResult reports whether a constraint holds for a schema.
	ConstraintResult = constraint.Result
)

// ConstraintsAt returns the tenant's constraints as of the view v.
func ConstraintsAt(v store.View) (Constraints, error) {
	var stored Constraints
	value, _, exists := v.Record(constraintsRecord)
	if !exists {
		return stored, nil
	}
	if err := json.Unmarshal(value, &stored); err != nil {
		return Constraints{}, internal(fmt.Errorf("read the record %s: %w", constraintsRecord, err))
	}
	return stored, nil
}

// A constraintChange holds a tenant's constraints before and after a schema write. Both sets are normalized.
type constraintChange struct{ old, next Constraints }

// constraintChangeAt returns the change from the constraints in v to the requested ones. A nil request keeps
// the current constraints.
func constraintChangeAt(v store.View, requested *Constraints) (constraintChange, error) {
	old, err := ConstraintsAt(v)
	if err != nil {
		return constraintChange{}, err
	}
	return newConstraintChange(old, requested)
}

// permittedConstraintChangeAt is like constraintChangeAt, but also checks the caller's privileges. Removing
// or changing a constraint requires ScopeTenant. Otherwise a caller that may only deploy schemas could lift
// the rules that its schemas must obey.
func permittedConstraintChangeAt(ctx context.Context, v store.View, requested *Constraints) (constraintChange, error) {
	change, err := constraintChangeAt(v, requested)
	if err != nil || change.next.Includes(change.old) {
		return change, err
	}
	return change, PrivilegesOf(ctx).requireIn(tenantname.Name(v.Tenant()).Final(), ScopeTenant, "removing or changing a constraint")
}

func newConstraintChange(old Constraints, requested *Constraints) (constraintChange, error) {
	if requested == nil {
		return constraintChange{old, old}, nil
	}
	if err := requested.CheckSize(); err != nil {
		return constraintChange{}, &Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitName("constraints"),
			Field:   "constraints",
			Message: err.Error(),
			Fix:     `combine invariants of one type with "+"`,
		}
	}
	return constraintChange{old, requested.Normalized()}, nil
}

func (c constraintChange) isEmpty() bool { return c.old.Equal(c.next) }

// records returns the record updates that apply c. The command that carries them must also write the schema
// record.
func (c constraintChange) records() []store.RecordUpdate {
	if c.isEmpty() {
		return nil
	}
	all := store.RecordUpdate{Key: constraintsRecord, Delete: c.next.IsEmpty()}
	if !all.Delete {
		all.Value, _ = json.Marshal(c.next) // cannot fail for lists of strings
	}
	return []store.RecordUpdate{all, singleRecord(c.next.Relations())}
}

func singleRecord(single store.SingleRelations) store.RecordUpdate {
	return store.RecordUpdate{Key: store.SingleRecord, Value: single, Delete: len(single) == 0}
}

// newlySingle returns the relations that are single after the change but not before.
func (c constraintChange) newlySingle() store.SingleRelations {
	return store.NewSingleRelations(slices.DeleteFunc(slices.Clone(c.next.Single), func(r string) bool { return slices.Contains(c.old.Single, r) }))
}

// addsAcyclic reports whether the change declares an additional relation acyclic.
func (c constraintChange) addsAcyclic() bool {
	return slices.ContainsFunc(c.next.Acyclic, func(r string) bool { return !slices.Contains(c.old.Acyclic, r) })
}

// prove checks s.constraints against the schema, and stores the outcomes in s.results. The pause, reserve and
// maxMemory arguments must be the same as when s was compiled.
func (s *candidateSchema) prove(ctx context.Context, pause schema.Pauser, reserve reserveFunc, maxMemory int64) (err error) {
	if len(s.constraints.Never) > 0 {
		// Reserve memory for two copies of the schema. To confirm a counterexample, the prover compiles the
		// schema a second time.
		if err := reserve(min(maxMemory, 2*graph.Estimate(s.graph.Schema())+proofBytes)); err != nil {
			return err
		}
	}
	s.results, err = constraint.Check(ctx, pause, s.graph.Schema(), s.constraints, nil)
	return err
}

// howToChangeConstraints is the advice included in errors about a violated constraint. It spells out the
// commands, so that nobody has to look them up in an emergency.
const howToChangeConstraints = `correct the schema, or change the constraint: edit the output of "pemba schema read --yaml", ` +
	`and write it with "pemba schema write FILE --allow constraints" and a key that has the scope tenant`

// brokenConstraint returns an error for the first constraint in results that fails, or nil if all of them
// hold.
func brokenConstraint(results []ConstraintResult) *Error {
	i := slices.IndexFunc(results, ConstraintResult.Fails)
	if i < 0 {
		return nil
	}

	r := results[i]
	e := &Error{
		Reason:   apierr.SchemaBreaksConstraint,
		Field:    "schema",
		Fix:      howToChangeConstraints,
		Message:  fmt.Sprintf(`the schema does not keep the constraint "%s": %s`, shorten(r.Constraint), shorten(r.Outcome())),
		Metadata: map[string]string{"constraint": shorten(r.Constraint)},
	}

	var lines []string
	for _, line := range r.Lines() {
		lines = append(lines, shorten(line))
	}
	if len(lines) > 0 {
		e.Message += " with " + truncateList(lines)
	}
	return e
}

// shorten truncates a long text for use in an error. gRPC sends errors in headers, whose size is limited.
func shorten(text string) string {
	if len(text) > maxExampleBytes {
		return strings.ToValidUTF8(text[:maxExampleBytes], "") + "..."
	}
	return text
}

// checkSingle checks that the tuples in v satisfy the given single-relation constraints. If since is nonzero,
// it examines only tuples written after that revision.
func checkSingle(ctx context.Context, t *task, v store.View, single store.SingleRelations, since uint64) error {
	found, err := v.NotSingle(single, since, maxExamples, t.pauser(ctx))
	if err != nil || len(found) == 0 {
		return err
	}

	relation := found[0].Object.Type + "#" + found[0].Relation
	e := &Error{
		Reason:   apierr.SchemaBreaksConstraint,
		Field:    "constraints.single_relations",
		Message:  relation + " cannot become single, because an object has two tuples in it, or one with a userset, a wildcard or an expiry",
		Fix:      "delete the extra tuples first, including expired ones",
		Metadata: map[string]string{"constraint": "single " + relation},
	}

	if PrivilegesOf(ctx).May(ScopeRead) {
		var examples []string
		for _, stored := range found {
			if stored.Object.Type+"#"+stored.Relation == relation {
				examples = append(examples, shorten(stored.String()))
			}
		}
		e.Message += ", for example " + truncateList(examples)
	}
	return e
}

// checkAcyclic checks that the tuples in v form no cycle through the relations that are declared acyclic. If
// since is nonzero, it examines only tuples written after that revision.
func checkAcyclic(ctx context.Context, t *task, v store.View, single store.SingleRelations, since uint64) error {
	found, isFound, err := v.NotAcyclic(single, since, t.pauser(ctx))
	if err != nil || !isFound {
		return err
	}
	relation := found.Object.Type + "#" + found.Relation
	e := &Error{
		Reason:   apierr.SchemaBreaksConstraint,
		Field:    "constraints.acyclic_relations",
		Message:  relation + " cannot become acyclic, because an object leads back to itself",
		Fix:      "delete or replace one of its tuples first",
		Metadata: map[string]string{"constraint": "acyclic " + relation},
	}
	if PrivilegesOf(ctx).May(ScopeRead) {
		e.Message += " through " + shorten(found.String())
	}
	return e
}

// checkTuples checks that the tuples in v satisfy the single and acyclic constraints that c adds. If since is
// nonzero, it examines only tuples written after that revision.
func (c constraintChange) checkTuples(ctx context.Context, t *task, v store.View, since uint64) error {
	if single := c.newlySingle(); len(single) > 0 {
		if err := checkSingle(ctx, t, v, single, since); err != nil {
			return err
		}
	}
	if c.addsAcyclic() {
		// Check all acyclic relations, because a cycle may pass through old ones as well as new ones.
		return checkAcyclic(ctx, t, v, c.next.Relations(), since)
	}
	return nil
}

// requireSingle checks the tuples in v against the single and acyclic constraints that the change adds. It
// returns preconditions that make the schema write fail if a violating tuple is written in the meantime. The
// change must be based on v.
func (tn *Tenant) requireSingle(ctx context.Context, v store.View, change constraintChange) ([]store.Precondition, error) {
	if len(change.newlySingle()) == 0 && !change.addsAcyclic() {
		return nil, nil
	}

	t := &task{scheduler: tn.service.scheduler}
	defer t.release()
	if err := change.checkTuples(ctx, t, v, 0); err != nil {
		return nil, err
	}

	// The scan may have taken seconds. Check the tuples written during that time now, so that store.Apply has
	// only a few left to check.
	newer, err := tn.latestView()
	if err != nil {
		return nil, err
	}
	if err := change.checkTuples(ctx, t, newer, v.Revision()); err != nil {
		return nil, err
	}
	return []store.Precondition{{Kind: store.PreSingle, Since: newer.Revision()}}, nil
}

// requireNoCycles returns an error if the tuples in v form a cycle in an acyclic relation. It is needed at
// the end of a restore, because store.Apply does not check for cycles during one.
func (tn *Tenant) requireNoCycles(ctx context.Context, v store.View) error {
	single := v.SingleRelations()
	if !single.HasAcyclic() {
		return nil
	}
	t := &task{scheduler: tn.service.scheduler}
	defer t.release()
	return checkAcyclic(ctx, t, v, single, 0)
}

// rejectedUpdate returns the error for an update that violates a single or acyclic constraint. index is the
// update's position in the write, and t is its tuple.
func rejectedUpdate(code store.Code, index int, t tuple.Tuple) *Error {
	e := tupleError(graph.ConstraintError(code, t))
	e.Field = fmt.Sprintf("updates[%d].tuple", index)
	e.Value = t.Key().String()
	if code == store.CodeNotSingle && store.FitsSingle(t) {
		e.Fix = "use OPERATION_REPLACE (--replace in the CLI), or delete the old tuple in the same write"
	}
	return e
}

// requireConstraints returns an error if applying updates to v would violate a single or acyclic constraint.
func requireConstraints(ctx context.Context, t *task, v store.View, updates []Update) error {
	index, code, err := v.CheckConstraints(updates, t.pauser(ctx))
	switch {
	case err != nil:
		return queryErrorFor(ctx, err)
	case code != store.OK:
		return rejectedUpdate(code, index, updates[index].Tuple)
	}
	return nil
}
