package authz

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// This file implements authorized writes: writes that commit only if a permission check is allowed at the
// write's own position in the log. A separate Check followed by a Write cannot guarantee that, because the
// permission may be revoked in between.
//
// store.Apply cannot run the check itself, because its work must be bounded by the size of the command. So we
// use optimistic concurrency control with read-set validation (Kung and Robinson, "On Optimistic Methods for
// Concurrency Control", 1981):
//
//  1. The proposing node evaluates the check at its newest view, which may be stale.
//  2. graph.Justify reduces the evaluation to facts: a small set of statements about tuples that imply
//     "allowed". The facts travel in the command. See graph/FACTS.md.
//  3. store.Apply verifies the facts just before it applies the updates. If one is false, the command fails
//     with store.CodeFactsChanged, and the proposer starts again at a newer view.
//
// For example, let share = editor - banned. Ann, a direct editor of doc:a, shares it with Bob on the
// condition that she has the permission share:
//
//	revision 10   The node evaluates the check. It is allowed, and the facts include:
//	                  doc:a#editor@user:ann exists
//	                  doc:a#banned@user:ann does not exist
//	revision 11   Somebody makes Eve an editor. No fact changes, so this is no conflict.
//	revision 12   Somebody bans Ann.
//	revision 13   Ann's command is applied. The second fact is false, so nothing is written.
//
// The node waits for revision 13 and evaluates the check again. It is now denied, and Ann gets NOT_ALLOWED.
// Without revision 12, the first attempt would have committed.
//
// A denial never reaches the log, so store.Apply cannot detect that it came from stale data. Before the node
// reports a denial, it therefore catches up with the leader and checks again (see writeValidated). For the
// same reason, a denial says nothing about an earlier attempt with the same request ID that is still in
// flight.

// A WriteCheck is the check of a CheckAllowed precondition.
type WriteCheck struct {
	Query
	// Contextual holds tuples that exist only for this check.
	Contextual []tuple.Tuple
}

// precondition converts c to a store.Precondition. The caveat context may be sensitive, so the log entry gets
// only a digest, which is enough to recognize a retry.
func (c *WriteCheck) precondition() (store.Precondition, error) {
	p := store.Precondition{Kind: store.PreAllowed, Object: c.Object, Relation: c.Permission, Subject: c.Subject}
	if len(c.Context)+len(c.Contextual)+len(c.Implied) == 0 {
		return p, nil
	}
	// The digest is deterministic, because json.Marshal sorts map keys.
	text, err := json.Marshal([]any{c.Context, mapForDigest(c.Contextual, digestTupleOf), mapForDigest(c.Implied, digestSubjectOf)})
	if err != nil {
		return p, internal(err)
	}
	sum := sha256.Sum256(text)
	p.Value = sum[:16]
	return p, nil
}

// A digestTuple is a tuple as it enters the digest of a WriteCheck. The log stores that digest, so the JSON
// encoding of this type and of digestSubject must never change.
type digestTuple struct {
	Object   struct{ Type, ID string }
	Relation string
	Subject  digestSubject
	Caveat   string
	Context  string
	// Expires is in Unix nanoseconds, or 0 for "never".
	Expires int64
}

type digestSubject struct{ Type, ID, Relation string }

func digestSubjectOf(s tuple.Subject) digestSubject { return digestSubject(s) }

func digestTupleOf(t tuple.Tuple) digestTuple {
	return digestTuple{t.Object, t.Relation, digestSubjectOf(t.Subject), t.Caveat, t.Context, t.ExpireTime.UnixNano()}
}

// mapForDigest converts each value. The result is nil only if values is nil, because JSON encodes nil and
// empty slices differently.
func mapForDigest[From, To any](values []From, convert func(From) To) []To {
	if values == nil {
		return nil
	}
	out := make([]To, len(values))
	for i, v := range values {
		out[i] = convert(v)
	}
	return out
}

// checkCount returns the number of CheckAllowed preconditions.
func (r *WriteRequest) checkCount() (n int) {
	for i := range r.Preconditions {
		if r.Preconditions[i].Kind == CheckAllowed {
			n++
		}
	}
	return n
}

// An authorizedWrite holds the state that carries over between the attempts of a write with CheckAllowed
// preconditions. See graph/FACTS.md.
type authorizedWrite struct {
	tenant  *Tenant
	by      Caller
	request WriteRequest

	// choice selects which proof of a check the write relies on. Retries use graph.OldestProof, so that
	// nobody can block the write by repeatedly adding and removing grants.
	choice graph.ProofChoice
	// logTime is the log's timestamp for the previous attempt, if that attempt failed because its facts did
	// not hold at that time. Otherwise it is 0.
	//
	// The next attempt is evaluated at logTime. This saves waiting for the node's clock to reach that time.
	logTime int64

	// evaluator and results describe the latest evaluation. Earlier evaluations are neither counted nor
	// logged.
	evaluator Evaluator
	results   []writeCheckResult
}

type writeCheckResult struct {
	check *WriteCheck
	BatchItemResult
}

// writeAuthorized implements Write for a request with checks. It retries after conflicts until ctx ends.
func (tn *Tenant) writeAuthorized(ctx context.Context, by Caller, r WriteRequest) (WriteResult, error) {
	if err := PrivilegesOf(ctx).requireIn(tn.name.shown, ScopeCheck, `a write with the precondition "allowed"`); err != nil {
		return WriteResult{}, err
	}

	// Two kinds of tenant cannot support checks:
	//   - A tenant from Tenant.Retrying treats a failed retry as final. With checks, a delayed first
	//     attempt could still succeed afterward, if its facts become true again.
	//   - A tenant that is being restored may not have all of its bans yet.
	if tn.log.retries || tenantname.Name(tn.name.stored).IsRestoring() {
		return WriteResult{}, checksUnsupported()
	}

	CountChecks(ctx, 1+r.checkCount())
	w := authorizedWrite{tenant: tn, by: by, request: r}
	defer w.recordChecks(ctx)

	for attempt := 1; ; attempt++ {
		result, err := tn.log.writeValidated(ctx, func() (store.Command, error) { return w.command(ctx) }, 0)
		w.choice = graph.OldestProof
		if errors.Is(err, commitlog.ErrTooLarge) {
			err = tooManyFacts()
		}
		if attempt == 1 && hasReason(err, apierr.RequestTooLarge) {
			continue
		}

		rejected, ok := errors.AsType[*store.OutcomeError](err)
		if !ok || rejected.Outcome.Code != store.CodeFactsChanged {
			return result, err
		}

		w.logTime = rejected.Outcome.RejectedTime()
		if attempt > 2 {
			if err := Sleep(ctx, rand.N(min(time.Duration(attempt)*time.Millisecond, retryDelay))); err != nil {
				return WriteResult{}, contextError(err)
			}
		}
		if err := tn.log.Wait(ctx, rejected.Outcome.Revision); err != nil {
			return WriteResult{}, nodeError(err)
		}
	}
}

// command validates the write, evaluates its checks at this node's newest view, and returns the command to
// propose. A stale view is harmless. If a check is allowed, store.Apply verifies its facts. If it is denied,
// writeValidated catches up and tries again before it returns the error.
func (w *authorizedWrite) command(ctx context.Context) (store.Command, error) {
	tn := w.tenant
	w.results = nil
	v, err := tn.latestView()
	if err != nil {
		return store.Command{}, err
	}
	c, err := tn.writeCommandAt(ctx, v, w.by, w.request)
	if err != nil {
		return c, err
	}

	c.Facts, err = w.evaluate(ctx, v)
	// Detect an oversized command here. The log would reject it too, but would not check whether an earlier
	// attempt has succeeded. Skip this on the first attempt, because encoding is expensive.
	if err == nil && w.choice == graph.OldestProof && len(c.Append(nil)) > store.MaxCommandBytes {
		err = tooManyFacts()
	}
	if err == nil || c.RequestID == "" {
		return c, err
	}

	// The check may have failed only because an earlier attempt of this write succeeded and revoked the
	// permission.
	switch earlier := tn.log.Store().Preview(&c).Outcome; {
	case earlier.Replayed:
		// writeValidated will return the earlier outcome, so do not log a denial.
		w.results = nil
	case earlier.Code == store.CodeRequestTooOld || earlier.Code == store.CodeRequestReused:
		_, err = tn.log.writeResult(&c, earlier)
	}
	return c, err
}

// evaluate returns the facts that justify all checks at v, or an error for the first check that is not allowed.
func (w *authorizedWrite) evaluate(ctx context.Context, v store.View) (store.Facts, error) {
	tn := w.tenant
	ev := &w.evaluator
	g, _, err := tn.graphOf(ctx, v)
	if err != nil {
		return store.Facts{}, err
	}

	*ev = Evaluator{service: tn.service, tenant: tn.name.shown, recording: tn.recording, mode: Latest, task: &task{scheduler: tn.service.scheduler}}
	defer ev.task.release()
	if err := ev.use(ctx, tn, v, g, tn.log.token(v)); err != nil {
		return store.Facts{}, err
	}
	ev.Time = cmp.Or(w.logTime, ev.Time)

	var facts store.FactSet
	for i, p := range w.request.Preconditions {
		if p.Kind != CheckAllowed {
			continue
		}

		result, part, err := ev.justify(ctx, p.Check, w.choice)
		w.results = append(w.results, writeCheckResult{p.Check, BatchItemResult{result, err}})
		switch {
		case err != nil:
			return store.Facts{}, contextError(err).underField(fmt.Sprintf("preconditions[%d].allowed", i))
		case result.Decision != Allowed:
			return store.Facts{}, notAllowed(i, p.Check, result)
		}

		facts.Add(part)
		if len(facts.Tuples) > store.MaxFacts {
			return store.Facts{}, tooManyFacts()
		}
	}
	return facts.Facts, nil
}

// justify evaluates a check. If the check is allowed, justify also returns the facts that the decision
// depends on. Errors have type *Error.
func (ev *Evaluator) justify(ctx context.Context, c *WriteCheck, choice graph.ProofChoice) (Result, store.Facts, error) {
	if err := ev.gaps.requireUnaffected(ev.graph, c.Object.Type, c.Permission); err != nil {
		return Result{}, store.Facts{}, err
	}

	buffer := newQueryBuffer(ev)
	defer buffer.release(1)
	q := buffer.put(0, ev, &c.Query, c.Contextual)

	var facts store.Facts
	result, err := ev.graph.Check(ctx, ev.view, q)
	if err == nil && result.Decision == Allowed {
		facts, err = ev.graph.Justify(ctx, ev.view, q, choice)
	}
	switch {
	case errors.Is(err, graph.ErrTooManyFacts):
		return Result{}, store.Facts{}, tooManyFacts()
	case err != nil:
		return Result{}, store.Facts{}, queryErrorFor(ctx, err)
	}
	return result, facts, nil
}

func (w *authorizedWrite) recordChecks(ctx context.Context) {
	for _, r := range w.results {
		w.evaluator.recordCheck(ctx, &r.check.Query, r.check.Contextual, &r.Result, r.Err)
	}
}

// notAllowed returns the error for precondition i, whose check was denied or conditional.
func notAllowed(i int, c *WriteCheck, r Result) *Error {
	e := &Error{
		Reason: apierr.NotAllowed,
		Field:  fmt.Sprintf("preconditions[%d]", i),
		Value:  tuple.Key{Object: c.Object, Relation: c.Permission, Subject: c.Subject}.String(),
	}
	subject, object := truncate(c.Subject.String()), truncate(c.Object.String())
	if r.Decision == Conditional {
		e.Message = fmt.Sprintf("whether %s has the permission %s on %s depends on missing caveat context", subject, c.Permission, object)
		e.Fix = "add " + strings.Join(r.Missing, ", ") + " to the context of the check"
		return e
	}
	e.Message = fmt.Sprintf("%s does not have the permission %s on %s", subject, c.Permission, object)
	return e
}

func tooManyFacts() *Error {
	return &Error{
		Reason:  apierr.RequestTooLarge,
		Detail:  apierr.LimitName("write_facts"),
		Message: fmt.Sprintf("the write and the facts that justify its checks exceed %d bytes or %d facts", store.MaxCommandBytes, store.MaxFacts),
		Fix:     "send fewer updates or checks, or reduce the number of groups and objects under the permission's exclusions and .all()",
	}
}

func checksUnsupported() *Error {
	return &Error{
		Reason:  apierr.InvalidRequest,
		Detail:  apierr.Case("invalid_write"),
		Field:   "preconditions",
		Message: `this operation does not support the precondition "allowed"`,
		Fix:     "use it in a single Write of the native API",
	}
}
