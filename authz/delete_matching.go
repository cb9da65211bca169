package authz

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// deleteBatch is the number of tuples per write in a large deletion, after the first write. It is small
	// so that other writes are not delayed.
	deleteBatch = 2_000
)

// maxAtomicDeletes is the largest number of tuples that can be deleted atomically. It is also the size of a
// larger deletion's first write. Tests lower it.
var maxAtomicDeletes = store.MaxUpdates

// A DeleteMatchingRequest selects the tuples to delete.
type DeleteMatchingRequest struct {
	Filter tuple.Filter
	// Limit is the maximum number of tuples to delete, or 0 for no limit.
	Limit uint64
	// AllowBroadFilter permits a filter that may match far more than intended. See tuple.Filter.IsBroad.
	AllowBroadFilter bool
	// CountsUnexpired makes Limit and Deletion.Deleted count only unexpired tuples. Expired tuples are still
	// deleted, because they would become valid again if the clocks turn out to be ahead.
	CountsUnexpired bool
	// Strict makes the deletion fail, without deleting anything, if more than Limit tuples match.
	Strict bool
	// Metadata is attached to each write. See WriteRequest.Metadata.
	Metadata string
	// Preconditions must hold for each write. A deletion that needs several writes must not delete a tuple
	// that a precondition requires. Such a deletion is rejected before its first write.
	Preconditions []Precondition
}

// A Deletion reports the progress of DeleteMatching.
type Deletion struct {
	Deleted uint64
	// Complete is true if all tuples that matched at the start have been deleted. Atomic is true if at most
	// one write was needed. Both are set only in the final report.
	Complete bool
	Atomic   bool
	// Token is the consistency token of the first revision that lacks the deleted tuples.
	Token string
	// Start is the token of the view before the deletion.
	Start string
	// Unsafe lists the relations, as type#relation, that have no safe deletion order: they could briefly
	// grant access between two writes. It is reported before the first write. See OrderUpdates.
	Unsafe []string
}

// DeleteMatching deletes the tuples that match the filter in the latest view, including expired ones. It
// calls progress after each write and at the end.
//
// The deletion is atomic if all tuples fit into one write, which holds 10,000 tuples. If a matching tuple is
// written concurrently, an atomic deletion starts over, so that no matching tuple exists at its revision.
// After several such attempts, a deletion with preconditions fails. One without preconditions proceeds, and
// leaves the newest tuples in place.
//
// A larger deletion takes several writes, ordered so that revocations come first and changes that can grant
// access come last. If it fails partway, the tuples already reported to progress stay deleted, and the error
// states their number. If the deletion has preconditions, that error has the reason PartiallyDeleted.
//
// A tuple that is rewritten during the call may also be deleted. If the tenant is deleted and created again,
// the new tenant's tuples are never touched.
func (tn *Tenant) DeleteMatching(ctx context.Context, by Caller, r DeleteMatchingRequest, progress func(Deletion) error) error {
	if err := checkMetadata(r.Metadata); err != nil {
		return err
	}

	// Deleting by prefix requires read access. A strict deletion reveals whether any tuple matches, so a
	// caller could use prefixes to discover all IDs, one character at a time.
	if r.Filter.IDPrefix != "" {
		if err := PrivilegesOf(ctx).requireIn(tn.name.shown, ScopeRead, "a deletion by a prefix of IDs"); err != nil {
			return err
		}
	}

	var incarnation uint64
	for attempt := 1; attempt <= maxRevalidations; attempt++ {
		reading, err := tn.Read(ctx, ReadRequest{Filter: r.Filter, IncludeExpired: true, Consistency: Consistency{Mode: Latest}})
		if err != nil {
			return err
		}
		if r.Filter.IsBroad() && !r.AllowBroadFilter {
			return filterTooBroad(r.Filter)
		}

		incarnation = cmp.Or(incarnation, reading.page.view.Incarnation())
		if incarnation != reading.page.view.Incarnation() {
			return unknownTenant(reading.page.view.Tenant())
		}

		canAddPrecondition := len(r.Preconditions) < store.MaxPreconditions
		// The last attempt tolerates concurrently written matches, unless the deletion has preconditions.
		acceptsNewMatches := attempt == maxRevalidations && len(r.Preconditions) == 0
		d := &deleter{
			tenant:            tn,
			reading:           reading,
			by:                by,
			request:           &r,
			progress:          progress,
			maxBytes:          maxUpdateBytes(r.Preconditions) - len(r.Metadata),
			requireNoNewMatch: canAddPrecondition && !acceptsNewMatches,
			report:            Deletion{Token: reading.Token, Start: reading.Token},
			remaining:         cmp.Or(r.Limit, math.MaxUint64),
		}
		if err := d.run(ctx); !errors.Is(err, errNewMatch) {
			return d.withProgress(withoutMatches(ctx, err))
		}
	}

	return &Error{
		Reason:  apierr.WriteConflict,
		Field:   "filter",
		Message: "tuples that match the filter keep being written; nothing was deleted",
		Fix:     "try again later",
	}
}

// filterTooBroad returns the error for a deletion whose filter is broad and has not been confirmed.
func filterTooBroad(f tuple.Filter) *Error {
	var message, fix string
	switch {
	case strings.HasSuffix(f.IDPrefix, "*"):
		message = fmt.Sprintf(`the prefix %q ends in "*", which is an ordinary character`, f.IDPrefix)
		fix = `omit the "*"`
	case f.HasBroadPrefix():
		message = fmt.Sprintf(`the prefix %q does not end in a separator, so it also matches IDs such as %q`, f.IDPrefix, f.IDPrefix+"2")
		fix = `end it with "/", ":" or "|"`
	case f.Type == "" && f.ID+f.IDPrefix != "", f.SubjectType == "" && f.SubjectID != "":
		message = "the filter has an ID or a prefix without a type, so it matches every type"
		fix = "set the type"
	case f.Type == "" && (f.Relation != "" || f.SubjectType == ""):
		message = "the filter has a relation without an object, so it matches every object"
		fix = "set the object's type and ID"
	default:
		message = "the filter has a type without an ID, so it matches every ID of that type"
		fix = "set the ID"
		if f.Type != "" && f.ID+f.IDPrefix == "" {
			fix += " or a prefix"
		}
	}

	fix += "; if you mean to delete every match, confirm with --allow-broad-filter in the CLI, or allow_broad_filter in the API"
	return &Error{Reason: apierr.FilterTooBroad, Field: "allow_broad_filter", Message: message, Fix: fix}
}

// withoutMatches removes stored tuples from a deletion's error, unless the caller has ScopeRead. Write errors
// quote the offending update. In a deletion by filter, that would reveal a tuple that the caller never sent.
func withoutMatches(ctx context.Context, err error) error {
	cause, ok := errors.AsType[*Error](err)
	if !ok || PrivilegesOf(ctx).May(ScopeRead) {
		return err
	}
	e := *cause
	if _, err := tuple.ParseTuple(e.Value); err == nil {
		e.Value = ""
	}
	if e.Reason == apierr.PreconditionFailed {
		e.Message = e.Field + " failed"
	}
	return &e
}

// errNewMatch means that a matching tuple was written after the deletion's view, so the deletion must start
// over.
var errNewMatch = errors.New("a matching tuple was written")

// maxUpdateBytes returns how many bytes of updates fit into a command with these preconditions.
func maxUpdateBytes(preconditions []Precondition) int {
	// Leave 8 KiB for the tenant and caller names, the change reason and one more precondition.
	capacity := store.MaxCommandBytes - 8<<10
	for _, p := range preconditions {
		f := p.Filter
		// The 16 bytes allow for the encoding of the precondition.
		capacity -= len(f.Type) + len(f.ID) + len(f.Relation) + len(f.SubjectType) + len(f.SubjectID) + len(f.SubjectRelation) + 16
	}
	return capacity
}

// run deletes the tuples step by step, and reports the progress.
func (d *deleter) run(ctx context.Context) error {
	steps, err := d.plan(ctx)
	if err != nil {
		return err
	}
	if len(d.report.Unsafe) > 0 {
		if err := d.progress(d.report); err != nil {
			return err
		}
	}

	for i := 0; i < len(steps) && !d.atLimit; i++ {
		if err := d.deleteStep(ctx, steps[i]); err != nil {
			return err
		}
	}
	if err := d.flush(ctx, d.requireNoNewMatch && d.writes == 0 && !d.atLimit); err != nil {
		return err
	}

	d.report.Complete = !d.atLimit
	d.report.Atomic = d.writes <= 1
	return d.progress(d.report)
}

// withProgress adds the number of tuples deleted so far to err, if err is an *Error and at least one write
// has succeeded.
func (d *deleter) withProgress(err error) error {
	cause, ok := errors.AsType[*Error](err)
	if !ok || d.writes == 0 {
		return err
	}

	e := *cause
	if len(d.request.Preconditions) > 0 {
		// Use a distinct reason, so that the client learns that some tuples are gone. A failed precondition
		// would suggest that nothing has changed. Many other errors make the client retry, and the retry
		// could then fail its precondition.
		e = Error{Reason: apierr.PartiallyDeleted, Field: cause.Field, Fix: "retry the deletion to delete the rest"}
	}

	amount := fmt.Sprint(d.report.Deleted)
	if cause.Reason == apierr.UnknownOutcome {
		amount = "at least " + amount
	}
	e.Message = fmt.Sprintf("the deletion stopped after it had deleted %s tuples: %s", amount, cause.Message)
	e.Metadata = map[string]string{"deleted": fmt.Sprint(d.report.Deleted), "cause": string(cause.Reason)}
	maps.Copy(e.Metadata, cause.Metadata)
	return &e
}

// scan visits the tuples of the deleter's view that match f, including expired ones.
func (d *deleter) scan(ctx context.Context, f tuple.Filter, visit func(tuple.Tuple) store.ScanAction) error {
	defer d.reading.ReleaseSlot()
	err := d.reading.page.view.ScanSkipping(f, func() error { return d.reading.task.Pause(ctx) }, visit)
	if err := cmp.Or(err, context.Cause(ctx)); err != nil {
		return contextError(err)
	}
	return nil
}

func (d *deleter) isExpired(t tuple.Tuple) bool {
	return unixnano.HasPassed(t.ExpireTime, d.reading.page.now)
}

// isCounted reports whether t counts toward the request's limit and the reported number of deleted tuples.
func (d *deleter) isCounted(t tuple.Tuple) bool { return !d.request.CountsUnexpired || !d.isExpired(t) }

// plan returns the steps that have tuples to delete, in the order in which they must run. It also sets
// d.report.Unsafe.
func (d *deleter) plan(ctx context.Context) ([]schema.Step, error) {
	if err := prepareDependencies(ctx, d.tenant.service.scheduler, d.reading.page.graph); err != nil {
		return nil, err
	}

	var changes []schema.TupleChange
	seen := map[schema.TupleChange]bool{}
	var matches, size int
	var counted uint64
	managed := managersOf(d.reading.page.view)
	var rejected *Error
	noteShape := func(t tuple.Tuple) store.ScanAction {
		u := Update{Op: Delete, Tuple: t}
		// Detect tuples that a sync manages during planning, so that the deletion fails before it deletes
		// anything.
		if rejected == nil {
			rejected = managed.requireUnmanaged(&u)
		}
		if c := changeOf(u); !seen[c] {
			seen[c] = true
			changes = append(changes, c)
		}
		return store.ScanSkipShape
	}

	hasCountedEnough := func() bool { return counted > d.remaining || (matches > maxAtomicDeletes && !d.request.Strict) }
	err := d.scan(ctx, d.request.Filter, func(t tuple.Tuple) store.ScanAction {
		noteShape(t)
		matches++
		if d.isCounted(t) {
			counted++
		}
		size += deletionOf(t).Size()
		if rejected != nil || hasCountedEnough() {
			return store.ScanStop
		}
		return store.ScanNext
	})
	if err == nil && hasCountedEnough() {
		// The scan stopped early, but the deletion order depends on all matching tuples. Scan again to see
		// one tuple of each shape, which is enough to determine the order.
		err = d.scan(ctx, d.request.Filter, noteShape)
	}
	if err != nil {
		return nil, err
	}

	if rejected != nil {
		return nil, managed.withBanLinkWarning(d.reading.page.graph, rejected.underField("filter"))
	}
	if d.request.Strict && counted > d.remaining {
		return nil, deletionTooLarge(d.remaining)
	}

	g := d.reading.page.graph
	isAtomic := matches <= maxAtomicDeletes && size <= d.maxBytes && counted <= d.remaining
	if !isAtomic {
		d.olderSteps, err = d.tenant.findOlderSteps(ctx, d.reading.page.view, g, changes)
		if err != nil {
			return nil, err
		}
		defer d.reading.ReleaseSlot()
		d.report.Unsafe, err = schema.Pauser(d.reading.task.pauser(ctx)).UnsafeRelations(g.Dependencies(), changes, false)
		if err != nil {
			return nil, err
		}
		d.report.Unsafe = d.olderSteps.addUnsafe(d.report.Unsafe)
	}

	var steps []schema.Step
	for _, c := range changes {
		steps = append(steps, d.olderSteps.step(g, c))
	}
	slices.Sort(steps)
	return slices.Compact(steps), nil
}

// deletionTooLarge returns the error for a strict deletion whose filter matches more than limit tuples.
func deletionTooLarge(limit uint64) error {
	return &Error{
		Reason:   apierr.DeletionTooLarge,
		Detail:   apierr.LimitMatchingTuples,
		Field:    "limit",
		Metadata: map[string]string{"limit": fmt.Sprint(limit)},
		Message:  fmt.Sprintf("the filter matches more than %d tuples; nothing was deleted", limit),
		Fix:      "raise the limit, or allow a partial deletion",
	}
}

// requireSplittable checks that the deletion can be split into several writes. It cannot be split if it
// deletes a tuple that a precondition requires, because the later writes would then fail.
func (d *deleter) requireSplittable(ctx context.Context) error {
	for i, p := range d.request.Preconditions {
		if p.Kind != TuplesExist {
			continue
		}
		if err := p.Filter.ValidatePrecondition(); err != nil {
			return tupleError(err).underField(fmt.Sprintf("preconditions[%d]", i))
		}

		isAffected := false
		err := d.scan(ctx, p.Filter, func(t tuple.Tuple) store.ScanAction {
			isAffected = d.request.Filter.Matches(t)
			if isAffected {
				return store.ScanStop
			}
			return store.ScanNext
		})
		if err != nil {
			return err
		}
		if isAffected {
			return &Error{
				Reason:   apierr.DeletionTooLarge,
				Detail:   apierr.LimitName("atomic_deletion"),
				Field:    fmt.Sprintf("preconditions[%d]", i),
				Message:  "the deletion needs several writes, and would delete a tuple that this precondition requires; nothing was deleted",
				Fix:      "use a narrower filter or a limit, or require a tuple that the filter does not match",
				Metadata: map[string]string{"limit": fmt.Sprint(len(d.batch))},
			}
		}
	}
	return nil
}

// deleteStep deletes the tuples of one step, up to the limit.
func (d *deleter) deleteStep(ctx context.Context, step schema.Step) error {
	var failed error
	err := d.scan(ctx, d.request.Filter, func(t tuple.Tuple) store.ScanAction {
		if d.olderSteps.step(d.reading.page.graph, changeOf(Update{Op: Delete, Tuple: t})) != step {
			return store.ScanSkipShape
		}

		if d.isCounted(t) {
			d.atLimit = d.remaining == 0
			if d.atLimit {
				return store.ScanStop
			}
			d.remaining--
		}

		failed = d.add(ctx, t)
		if failed != nil {
			return store.ScanStop
		}
		return store.ScanNext
	})
	return cmp.Or(failed, err)
}

// deletionOf returns the update that deletes t.
func deletionOf(t tuple.Tuple) Update {
	return Update{Op: Delete, Tuple: tuple.Tuple{Object: t.Object, Relation: t.Relation, Subject: t.Subject}}
}

// A deleter performs one attempt of DeleteMatching: it deletes the tuples that match in one view.
type deleter struct {
	tenant   *Tenant
	reading  *Reading
	by       Caller
	request  *DeleteMatchingRequest
	progress func(Deletion) error
	// maxBytes limits the size of the updates in one write.
	maxBytes int
	// requireNoNewMatch makes an atomic deletion fail if a matching tuple is newer than the view.
	requireNoNewMatch bool
	// olderSteps orders the relations that exist only in older models of an OpenFGA store. It is empty if the
	// deletion is atomic.
	olderSteps olderModelSteps

	// report is the progress so far.
	report Deletion
	// remaining is the number of tuples that may still be deleted under the request's limit. atLimit is true
	// if more tuples matched than the limit allows.
	remaining uint64
	atLimit   bool
	writes    int
	batch     []Update
	// size is the batch's size in bytes. uncounted is the number of its tuples that do not count toward the
	// limit (see isCounted).
	size, uncounted int
}

// add adds a tuple to the batch. If the batch is full, add writes it first.
func (d *deleter) add(ctx context.Context, t tuple.Tuple) error {
	u := deletionOf(t)
	size := u.Size()
	batchSize := deleteBatch
	if d.writes == 0 {
		batchSize = maxAtomicDeletes
	}
	if n := len(d.batch); n == batchSize || (n > 0 && d.size+size > d.maxBytes) {
		if d.writes == 0 {
			if err := d.requireSplittable(ctx); err != nil {
				return err
			}
		}
		if err := d.flush(ctx, false); err != nil {
			return err
		}
	}

	d.batch = append(d.batch, u)
	d.size += size
	if !d.isCounted(t) {
		d.uncounted++
	}
	return nil
}

// flush writes the current batch. If requireNoNewMatch is set and a matching tuple is newer than the view,
// flush returns errNewMatch.
func (d *deleter) flush(ctx context.Context, requireNoNewMatch bool) error {
	view := d.reading.page.view
	since := view.Revision()
	needsWrite := len(d.batch)+len(d.request.Preconditions) > 0 || isMigrating(view)
	var err error
	if requireNoNewMatch && needsWrite {
		since, err = d.catchUp(ctx)
	}

	// Release the scheduler slot before blocking on a write.
	d.reading.ReleaseSlot()
	if err != nil || !needsWrite {
		return err
	}

	r := WriteRequest{Updates: d.batch, Preconditions: d.request.Preconditions, Metadata: d.request.Metadata}
	if requireNoNewMatch {
		r.storePreconditions = []store.Precondition{{Kind: store.PreNoneWritten, Filter: d.request.Filter, Since: since}}
	}

	result, err := d.tenant.write(ctx, d.by, r, view.Incarnation())
	var rejected *store.OutcomeError
	isUnmet := errors.As(err, &rejected) && (rejected.Outcome.Code == store.CodePrecondition || rejected.Outcome.Code == store.CodeHorizon)
	if isUnmet && rejected.Outcome.Index == len(r.Preconditions) {
		// The failed precondition is PreNoneWritten, which comes after the caller's preconditions.
		return errNewMatch
	}
	if err != nil {
		return err
	}

	d.writes++
	d.report.Deleted += uint64(max(len(d.batch)-d.uncounted-result.Counts.Unchanged, 0))
	d.report.Token = result.Token
	d.batch = d.batch[:0]
	d.size = 0
	d.uncounted = 0
	return d.progress(d.report)
}

// catchUp looks for matching tuples that were written after the deleter's view, and returns errNewMatch if it
// finds one. Otherwise it returns the last revision that it checked. store.Apply then has to check only the
// few tuples written after that revision.
func (d *deleter) catchUp(ctx context.Context) (uint64, error) {
	view := d.reading.page.view
	latest, err := d.tenant.latestView()
	if err != nil {
		return 0, err
	}
	if latest.Incarnation() != view.Incarnation() {
		return 0, unknownTenant(view.Tenant())
	}
	hasMatch, err := latest.HasWritten(d.request.Filter, view.Revision(), func() error { return d.reading.task.Pause(ctx) })
	switch {
	case errors.Is(err, store.ErrHorizon), err == nil && hasMatch:
		return 0, errNewMatch
	case err != nil:
		return 0, contextError(err)
	}
	return latest.Revision(), nil
}
