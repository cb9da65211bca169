package authz

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxExamples limits the orphans that are listed for each shape.
	maxExamples = 10
	// maxExampleBytes limits the text of one orphan in an error.
	maxExampleBytes = 300
	// maxCheckedContexts limits how many validated caveat contexts a search for orphans caches.
	maxCheckedContexts = 4096
)

// Orphans describes the stored tuples of one shape that a new schema does not allow. A shape is a
// combination of object type, relation and subject type. Expired tuples are not included.
type Orphans struct {
	// Shape is the shape in the text form of store.EmptyShape.
	Shape string
	Count int64
	// Examples holds the text of some of the tuples.
	Examples []string
	// Problem is set if the new schema allows the shape but not the stored caveat context. It describes what
	// is wrong with the first such context.
	Problem string
	Fix     string
}

// A schemaChange describes the stored tuples that may conflict with a new schema.
type schemaChange struct {
	// shapes holds the affected tuple shapes. Shapes that are no longer allowed come first, followed by
	// shapes whose caveat changes.
	shapes []store.EmptyShape
	// caveats[i] describes the change to the caveat of shapes[i]. It is nil if that shape is no longer
	// allowed at all.
	caveats []*graph.CaveatChange
}

// changeOf compares two schemas, and returns the tuple shapes that the old one allows but the new one may
// reject. For allowUnused, see WriteSchemaRequest.AllowUnusedValues.
func (s Schemas) changeOf(ctx context.Context, old, next *graph.Graph, allowUnused bool) (*schemaChange, error) {
	t := &task{scheduler: s.tenant.service.scheduler}
	defer t.release()
	removed, changed, err := old.Conflicts(t.pauser(ctx), next, allowUnused)
	if err != nil {
		return nil, err
	}
	c := &schemaChange{shapes: removed, caveats: make([]*graph.CaveatChange, len(removed))}
	for _, caveat := range changed {
		for _, shape := range caveat.Shapes {
			c.shapes = append(c.shapes, shape)
			c.caveats = append(c.caveats, caveat)
		}
	}
	return c, nil
}

// require adds preconditions that make cmd fail if an orphan may have been written after the given revision.
// The caller must have verified that there are no orphans at that revision.
func (c *schemaChange) require(cmd *store.Command, since uint64) {
	var params []store.Param
	for i, caveat := range c.caveats {
		if caveat == nil {
			cmd.Empty = append(cmd.Empty, c.shapes[i])
		} else if i == 0 || caveat != c.caveats[i-1] {
			// Shapes with the same caveat are adjacent, so each caveat's parameters are added only once.
			for _, name := range caveat.Params {
				params = append(params, store.Param{Caveat: caveat.Caveat, Name: name})
			}
		}
	}
	if params != nil {
		cmd.Preconditions = append(cmd.Preconditions, store.Precondition{Kind: store.PreParamsUnwritten, Params: params, Since: since})
	}
}

// eachOrphan calls yield for each tuple in v that the new schema does not allow, including expired ones.
// yield receives the tuple's index into c.shapes, the tuple, and an error that describes what is wrong with
// its context. The error is nil if the tuple's shape is not allowed at all.
func (c *schemaChange) eachOrphan(ctx context.Context, t *task, v store.View, yield func(int, store.TupleVersion, *graph.StoredContextError) bool) error {
	checked := map[store.CaveatRef]*graph.StoredContextError{}
	var pauseErr error
	pause := func() error { return t.Pause(ctx) }
	err := v.ScanShapes(c.shapes, pause, func(i int, f store.TupleVersion) bool {
		if c.caveats[i] == nil {
			return yield(i, f, nil)
		}

		problem, ok := checked[f.Caveat]
		if !ok {
			if len(checked) == maxCheckedContexts {
				clear(checked)
			}
			if pauseErr = pause(); pauseErr != nil {
				return false
			}
			_, stored := v.Caveat(f.Caveat)
			problem = c.caveats[i].Check(stored)
			checked[f.Caveat] = problem
		}
		return problem == nil || yield(i, f, problem)
	})
	if err := cmp.Or(err, pauseErr); err != nil {
		return contextError(err)
	}
	return nil
}

// orphans returns the unexpired orphans in v, and reports whether there are expired ones as well.
func (c *schemaChange) orphans(ctx context.Context, t *task, v store.View, now int64) (found []Orphans, hasExpired bool, err error) {
	found = make([]Orphans, len(c.shapes))
	err = c.eachOrphan(ctx, t, v, func(i int, f store.TupleVersion, problem *graph.StoredContextError) bool {
		if f.Expires != 0 && f.Expires <= now {
			hasExpired = true
			return true
		}
		o := &found[i]
		if o.Count == 0 {
			*o = c.describe(i, problem)
		}
		o.Count++
		if o.Count <= maxExamples {
			o.Examples = append(o.Examples, v.Tuple(f).String())
		}
		return true
	})
	return slices.DeleteFunc(found, func(o Orphans) bool { return o.Count == 0 }), hasExpired, err
}

// describe returns an Orphans value for c.shapes[i]. It leaves the count and the examples unset.
func (c *schemaChange) describe(i int, problem *graph.StoredContextError) Orphans {
	o := Orphans{Shape: c.shapes[i].String()}
	if c.caveats[i] == nil {
		o.Fix = "delete these tuples first, or keep the subject types of the relation"
		return o
	}
	o.Fix = fmt.Sprintf(`migrate in three steps: add the new caveat under another name and allow it alongside %s; `+
		`rewrite the tuples with it ("pemba tuple write --if-unchanged-since"); remove %[1]s`, c.caveats[i].Caveat)
	if problem.IsUnused {
		o.Fix = `if these values should no longer restrict access, use "pemba schema write --allow-unused-values"; otherwise ` + o.Fix
	}
	o.Problem = fmt.Sprintf("a value for %q, %s", problem.Param, problem.Problem)
	return o
}

// clearOrphans ensures that the new schema allows every stored tuple. It fails if v has unexpired orphans.
// Otherwise it deletes any expired orphans, and reports whether there were any. If there were, the caller
// must take a new view.
func (s Schemas) clearOrphans(ctx context.Context, by Caller, v store.View, c *schemaChange) (hadExpired bool, err error) {
	tn := s.tenant
	reading, err := tn.log.readClock(ctx)
	if err != nil {
		return false, err
	}
	now := reading.Watermark.Time

	t := &task{scheduler: tn.service.scheduler}
	defer t.release()
	found, hadExpired, err := c.orphans(ctx, t, v, now)
	switch {
	case err != nil:
		return false, err
	case len(found) > 0:
		return false, orphansError(ctx, found)
	case !hadExpired:
		return false, nil
	}

	// Delete the expired orphans in batches.
	var keys []tuple.Key
	var failed error
	flush := func() bool {
		// Release the scheduler slot before blocking on a write.
		t.release()
		failed = s.deleteExpired(ctx, by, v, keys)
		keys = keys[:0]
		return failed == nil
	}

	err = c.eachOrphan(ctx, t, v, func(_ int, f store.TupleVersion, _ *graph.StoredContextError) bool {
		keys = append(keys, v.Tuple(f).Key())
		return len(keys) < store.MaxPreconditions || flush()
	})
	if err == nil && failed == nil {
		flush()
	}
	return true, cmp.Or(err, failed)
}

// deleteExpired deletes expired tuples of v's tenant, and waits until this node has applied the
// deletion. If a tuple has been renewed in the meantime, some tuples remain, which is not an error.
func (s Schemas) deleteExpired(ctx context.Context, by Caller, v store.View, keys []tuple.Key) error {
	tn := s.tenant
	template := store.Command{Kind: store.KindWrite, Tenant: v.Tenant(), Incarnation: v.Incarnation(), Actor: by.Name, Address: by.Address, Reason: by.Reason}
	for _, c := range store.DeleteExpired(template, keys) {
		// Bypass the migration checks. Deleting expired tuples changes no decision, so it is allowed whether
		// or not a migration is running, and does not end one.
		out, err := tn.log.replicateOrPreview(ctx, c)
		if err != nil {
			return proposeError(err)
		}
		if err := tn.log.Wait(ctx, out.Revision); err != nil {
			return nodeError(err)
		}
	}
	return nil
}

// orphansError returns the error that rejects a schema because stored tuples would become invalid. It quotes
// tuples only if the caller may read them.
func orphansError(ctx context.Context, orphans []Orphans) *Error {
	// maxFixes and maxQuoted limit the fixes and the examples in the error's text.
	const maxFixes, maxQuoted = 2, 3

	var total int64
	var shapes, examples, fixes []string
	for _, o := range orphans {
		total += o.Count
		shape := fmt.Sprintf("%s (%d)", o.Shape, o.Count)
		if o.Problem != "" {
			shape += " with " + o.Problem
		}
		shapes = append(shapes, shape)
		examples = append(examples, o.Examples...)
		if len(fixes) < maxFixes && !slices.Contains(fixes, o.Fix) {
			fixes = append(fixes, o.Fix)
		}
	}

	e := &Error{
		Reason:   apierr.SchemaOrphansTuples,
		Field:    "schema",
		Value:    orphans[0].Shape,
		Message:  fmt.Sprintf("the new schema does not allow %s of %s", tuplesText(total), truncateList(shapes)),
		Fix:      strings.Join(fixes, "; also "),
		Metadata: map[string]string{"count": fmt.Sprint(total), "shapes": truncateList(shapes)},
	}

	if PrivilegesOf(ctx).May(ScopeRead) {
		for i, text := range examples[:min(len(examples), maxExamples)] {
			examples[i] = shorten(text)
		}
		e.Message += ", for example " + strings.Join(examples[:min(len(examples), maxQuoted)], ", ")
		e.Metadata["examples"] = strings.Join(examples[:min(len(examples), maxExamples)], " ")
	}
	return e
}

func tuplesText(n int64) string {
	if n == 1 {
		return "1 stored tuple"
	}
	return fmt.Sprintf("%d stored tuples", n)
}

// truncateList joins the first maxExamples texts with commas, followed by the number of texts that were left
// out.
func truncateList(texts []string) string {
	if n := len(texts); n > maxExamples {
		return strings.Join(texts[:maxExamples], ", ") + fmt.Sprintf(" and %d more", n-maxExamples)
	}
	return strings.Join(texts, ", ")
}
