package authz

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// maxRevalidations is the maximum number of attempts for a write while the schema
// keeps changing.
const maxRevalidations = 8

// An Op is the operation that an update performs on a tuple.
type Op = store.Op

// The operations.
const (
	Create  = store.OpCreate
	Touch   = store.OpTouch
	Delete  = store.OpDelete
	Replace = store.OpReplace
)

// An Update changes one tuple.
type Update = store.Update

// A PreconditionKind identifies the condition that a Precondition tests.
type PreconditionKind uint8

const (
	// TuplesExist requires that Filter selects at least one tuple.
	TuplesExist PreconditionKind = iota + 1
	// TuplesAbsent requires that Filter selects no tuple.
	TuplesAbsent
	// RelationUnchanged requires that no tuple with Object and Relation has changed after Since.
	RelationUnchanged
	// SchemaUnchanged requires that the schema has not changed after Since.
	SchemaUnchanged
	// UpdatesUnchanged requires that no tuple that the write updates has changed after Since.
	UpdatesUnchanged
	// CheckAllowed requires that Check is allowed just before the write, at the write's position in the log. Only
	// Tenant.Write accepts it, and the caller needs ScopeCheck.
	CheckAllowed
)

// A Precondition is a condition for a write to take effect.
type Precondition struct {
	Kind     PreconditionKind
	Filter   tuple.Filter
	Object   tuple.Object
	Relation string
	// Since is a consistency token.
	Since string
	// Check must be set if Kind is CheckAllowed.
	Check *WriteCheck
}

// A WriteRequest changes tuples atomically.
type WriteRequest struct {
	Updates       []Update
	Preconditions []Precondition
	// RequestID is an optional UUIDv7. Writes with the same ID take effect only once.
	RequestID string
	// Metadata is an optional JSON object that watches return with the changes.
	Metadata string
	// SyncFence is the fencing token of a write by a sync. It is zero for other writes.
	SyncFence SyncFence
	// AllowOlderModels relaxes validation in an OpenFGA store. A tuple is then also accepted if an older
	// model allows it, or if tuples of its shape have been imported. Such tuples have no effect under the
	// newest model, so this option is meant for restoring deleted tuples.
	AllowOlderModels bool

	// storePreconditions holds additional preconditions that this package sets. In the command, they follow
	// Preconditions.
	storePreconditions []store.Precondition
}

// WriteCounts counts the tuples that writes have affected, by kind of change.
type WriteCounts = store.WriteCounts

// A WriteResult is the result of a successful write. Token is the consistency token of the first revision
// that includes the write.
type WriteResult struct {
	Token  string
	Counts WriteCounts
}

// Write changes tuples atomically if the schema allows them and all preconditions hold. It returns once the
// change is durable. After an error with the reason UNKNOWN_OUTCOME, the change may or may not take effect,
// and it is safe to retry with the same request ID.
//
// An expiry in the past is valid, and ends an existing tuple with the same key. See requireBansInEffect for
// one exception.
func (tn *Tenant) Write(ctx context.Context, by Caller, r WriteRequest) (WriteResult, error) {
	return tn.write(ctx, by, r, 0)
}

// write implements Write. Operations that consist of several writes pass the tenant's incarnation, so that
// write fails if the tenant has been deleted and created again in between. Other callers pass 0.
func (tn *Tenant) write(ctx context.Context, by Caller, r WriteRequest, incarnation uint64) (WriteResult, error) {
	if r.RequestID != "" {
		if _, err := store.RequestTime(r.RequestID); err != nil {
			return WriteResult{}, tupleError(err)
		}
	}
	if err := checkMetadata(r.Metadata); err != nil {
		return WriteResult{}, err
	}
	if r.checkCount() > 0 {
		if incarnation != 0 {
			// This is one step of a longer operation.
			return WriteResult{}, checksUnsupported()
		}
		return tn.writeAuthorized(ctx, by, r)
	}
	return tn.log.writeValidated(ctx, func() (store.Command, error) { return tn.writeCommand(ctx, by, r) }, incarnation)
}

// writeValidated builds a command by calling validate, and proposes it. If the node's data turns out to be
// outdated, it builds the command again. If incarnation is nonzero, the write fails if the tenant has been
// recreated since that incarnation.
func (l *openLog) writeValidated(ctx context.Context, validate func() (store.Command, error), incarnation uint64) (WriteResult, error) {
	var caughtUp bool
	for range maxRevalidations {
		seen := l.Store().Revision()
		c, err := validate()
		if incarnation != 0 && c.Incarnation > incarnation {
			return WriteResult{}, unknownTenant(c.Tenant)
		}

		if err != nil {
			if earlier, ok := l.earlierOutcome(&c); ok {
				return l.writeResult(&c, earlier)
			}
			if caughtUp {
				return WriteResult{}, err
			}
			caughtUp, err = l.shouldRevalidate(ctx, seen, err)
			if caughtUp {
				continue
			}
			return WriteResult{}, err
		}

		out, err := l.replicate(ctx, c)
		if err != nil {
			return WriteResult{}, proposeError(err)
		}
		if out.Code != store.CodeSchemaChanged && out.Code != store.CodeTenantIncarnation {
			return l.writeResult(&c, out)
		}

		// The schema or the tenant has changed. Wait for that change, and validate again.
		if err := l.Wait(ctx, out.Revision); err != nil {
			return WriteResult{}, nodeError(err)
		}
	}
	return WriteResult{}, schemaBusy()
}

// writeResult converts the outcome of c to a result or an error.
func (l *openLog) writeResult(c *store.Command, out store.Outcome) (WriteResult, error) {
	if out.Code != store.OK {
		e := outcomeError(out, c)
		if isRejectedForItsTime(out) {
			e.Metadata = apierr.TimeMetadata(l.requestTime())
		}
		return WriteResult{}, e
	}
	return WriteResult{l.tokenAt(c.Incarnation, out.Revision), out.Counts}, nil
}

// shouldRevalidate decides whether to retry a write that failed validation. Its arguments are the node's
// revision at the time, and the validation error. It catches up with the leader, and returns true if that
// brought newer data. Otherwise it returns false and the error for the client.
//
// If the node cannot reach the leader, it returns that failure instead of the validation error. The
// validation error might be wrong: newer data might allow the write, or an earlier attempt might have
// succeeded.
func (l *openLog) shouldRevalidate(ctx context.Context, seen uint64, rejected error) (bool, error) {
	var e *Error
	if errors.As(rejected, &e) && e.Code() == apierr.CodeUnavailable {
		return false, rejected
	}
	if err := l.readIndex(ctx); err != nil {
		return false, nodeError(err)
	}
	return l.Store().Revision() > seen, rejected
}

// earlierOutcome returns the stored outcome of an earlier attempt. A retry must get that
// outcome even if the schema no longer allows the write.
func (l *openLog) earlierOutcome(c *store.Command) (store.Outcome, bool) {
	if c.RequestID == "" {
		return store.Outcome{}, false
	}
	return l.Store().RequestOutcome(c)
}

func schemaBusy() *Error {
	return &Error{Reason: apierr.ConcurrentChange, Message: "the schema keeps changing", Fix: "try again later"}
}

// latestView returns this node's newest view of the tenant. It fails while the node is not ready, but does
// not ask the cluster for newer data.
func (tn *Tenant) latestView() (store.View, error) {
	if !tn.log.Ready() {
		return store.View{}, notReady()
	}
	v, err := tn.log.Store().View(tn.name.stored, 0)
	if err != nil {
		return v, tn.viewError(err)
	}
	return v, nil
}

// writeCommand validates r against this node's schema and returns a command that
// requires that schema.
func (tn *Tenant) writeCommand(ctx context.Context, by Caller, r WriteRequest) (store.Command, error) {
	v, err := tn.latestView()
	if err != nil {
		return store.Command{}, err
	}
	return tn.writeCommandAt(ctx, v, by, r)
}

// writeCommandAt is like writeCommand, but validates the request against the schema of the given view.
func (tn *Tenant) writeCommandAt(ctx context.Context, view store.View, by Caller, request WriteRequest) (command store.Command, err error) {
	command = store.Command{
		Kind:        store.KindWrite,
		Tenant:      tn.name.stored,
		Incarnation: view.Incarnation(),
		Actor:       by.Name,
		Address:     by.Address,
		Reason:      by.Reason,
		RequestID:   request.RequestID,
		Updates:     request.Updates,
	}

	// Fill in the whole command before validating it. If validation fails, earlierOutcome needs the complete
	// command to recognize a retry.
	command.Preconditions, err = convertPreconditions(request.Preconditions)
	if err != nil {
		return command, err
	}
	command.Preconditions = append(command.Preconditions, request.storePreconditions...)
	if request.Metadata != "" {
		command.Records = []store.RecordUpdate{{Key: store.MetadataRecord, Value: []byte(request.Metadata)}}
	}

	// Deletions are allowed even if the tenant is over its quota. Classify the write before adding the fence
	// record. That record would count as new data, and would block a sync's deletions.
	isFencedDeletion := request.SyncFence.Name != "" && !command.AddsData()
	if request.SyncFence.Name != "" {
		request.SyncFence.addTo(&command)
	}

	tn.chargeRequest(ctx)
	g, rev, err := tn.graphOf(ctx, view)
	if err != nil {
		return command, err
	}
	if err := prepareDependencies(ctx, tn.service.scheduler, g); err != nil {
		return command, err
	}
	command.SchemaRevision = rev
	command.Revokes = isFencedDeletion || onlyRevokes(g, view, request.Updates)

	if err := tn.validatePreconditions(ctx, g, request.Preconditions); err != nil {
		return command, err
	}
	if err := tn.checkUpdatesAt(ctx, view, g, request.Updates, request.AllowOlderModels); err != nil {
		return command, err
	}

	if tenantname.Name(tn.name.stored).IsRestoring() && isOpenFGAStore(view) {
		command.Records = append(command.Records, copiedShapeRecords(view, request.Updates)...)
	}
	err = requireWriter(view, &command, request.SyncFence.Name)
	if err != nil && slices.ContainsFunc(request.Updates, func(u Update) bool { return u.Op == Delete }) {
		err = managersOf(view).withBanLinkWarning(g, err)
	}
	return command, err
}

// updateCheck returns the function that validates each of the updates for v's tenant, whose schema is g.
func (tn *Tenant) updateCheck(
	ctx context.Context, v store.View, g *graph.Graph, updates []Update, allowOlderModels bool,
) (func(*graph.Graph, *Update) error, error) {
	switch isRestoring := tenantname.Name(v.Tenant()).IsRestoring(); {
	case isOpenFGAStore(v) && isRestoring:
		return checkImportedOpenFGAUpdate, nil
	case isOpenFGAStore(v) && allowOlderModels:
		older, err := tn.findOlderTuples(ctx, v, g, updates)
		return older.accept, err
	case isOpenFGAStore(v):
		return checkAgainstNewestModel, nil
	case isRestoring:
		return checkRestored, nil
	}
	return checkUpdate, nil
}

// checkUpdatesAt validates updates for v's tenant, whose schema is g. The rules depend on whether the tenant
// is an OpenFGA store, and whether it is being restored or migrated.
func (tn *Tenant) checkUpdatesAt(ctx context.Context, v store.View, g *graph.Graph, updates []Update, allowOlderModels bool) error {
	if tn.log.migrationRunID != "" {
		// A migration accepts the same tuples as the restore with which it began.
		return checkEach(ctx, tn.service.scheduler, g, updates, checkRestored)
	}
	check, err := tn.updateCheck(ctx, v, g, updates, allowOlderModels)
	if err != nil {
		return err
	}
	if err := checkEach(ctx, tn.service.scheduler, g, updates, check); err != nil {
		return err
	}
	if tenantname.Name(v.Tenant()).IsRestoring() {
		// A restore copies all tuples, even bans that have no effect.
		return nil
	}
	return tn.log.requireBansInEffect(ctx, g, updates)
}

// updatesPerYield is the number of updates to validate before yielding to the scheduler. Validation also
// yields for every update that has a caveat context.
const updatesPerYield = 32

func hasContext(u Update) bool { return u.Tuple.Context != "" }

// checkEach validates each update with the given function. It also rejects a second update of the same tuple.
func checkEach(ctx context.Context, scheduler *work.Scheduler, g *graph.Graph, updates []Update, check func(*graph.Graph, *Update) error) error {
	var t *task
	if slices.ContainsFunc(updates, hasContext) || len(updates) > updatesPerYield {
		t = &task{scheduler: scheduler}
		defer t.release()
	}

	duplicate, first, hasDuplicate := store.FirstDuplicate(updates)
	for i := range updates {
		if hasContext(updates[i]) || (i > 0 && i%updatesPerYield == 0) {
			if err := t.yield(ctx); err != nil {
				return err
			}
		}

		if err := check(g, &updates[i]); err != nil {
			return tupleError(err).underField(fmt.Sprintf("updates[%d].tuple", i))
		}
		if hasDuplicate && i == duplicate {
			key := updates[i].Tuple.Key().String()
			return &Error{
				Reason:  apierr.DuplicateUpdate,
				Field:   fmt.Sprintf("updates[%d].tuple", i),
				Value:   key,
				Message: fmt.Sprintf("%s is also changed by updates[%d]", truncate(key), first),
				Fix:     "change each tuple only once in a write",
			}
		}
	}
	return nil
}

// checkUpdate checks a tuple against the schema. A deletion need not repeat the
// tuple's caveat and expiry.
func checkUpdate(g *graph.Graph, u *Update) error {
	t := u.Tuple
	if u.Op == Delete {
		t.Caveat = ""
		t.Context = ""
		t.ExpireTime = tuple.Expiry{}
	}
	if err := t.Validate(); err != nil {
		return err
	}
	err := g.CheckTuple(t)
	var rejected *schema.NotAllowedError
	if u.Op == Delete && errors.As(err, &rejected) && (rejected.Field == "caveat" || rejected.Field == "expiration") {
		return nil
	}
	return err
}

// checkRestored validates a tuple from a backup. It accepts a context that no longer fits the caveat's
// parameters, because the original tenant may have such tuples.
func checkRestored(g *graph.Graph, u *Update) error {
	err := checkUpdate(g, u)
	var rejected *schema.NotAllowedError
	if errors.As(err, &rejected) && rejected.Field == "caveat.context" {
		return nil
	}
	return err
}

// convertPreconditions converts preconditions to store.Precondition values. It only extracts the revision
// from each consistency token. validatePreconditions checks the rest.
func convertPreconditions(in []Precondition) ([]store.Precondition, error) {
	var out []store.Precondition
	for i, p := range in {
		sp := store.Precondition{Filter: p.Filter, Object: p.Object, Relation: p.Relation}
		switch p.Kind {
		case TuplesExist:
			sp.Kind = store.PreTuplesMatch
		case TuplesAbsent:
			sp.Kind = store.PreTuplesAbsent
		case RelationUnchanged:
			sp.Kind = store.PreRelationUnchanged
		case SchemaUnchanged:
			sp.Kind = store.PreRecordUnchanged
			sp.Record = store.SchemaRecord
		case UpdatesUnchanged:
			sp.Kind = store.PreUpdatesUnchanged
		case CheckAllowed:
			var err error
			sp, err = p.Check.precondition()
			if err != nil {
				return nil, err
			}
		default:
			return nil, internal(fmt.Errorf("precondition kind %d", p.Kind))
		}

		if p.hasToken() {
			position, err := consistencytoken.Parse(p.Since)
			if err != nil {
				return nil, malformedToken(fmt.Sprintf("preconditions[%d].since", i), p.Since)
			}
			sp.Since = position.Revision
		}
		out = append(out, sp)
	}
	return out, nil
}

// hasToken reports whether p uses a token.
func (p *Precondition) hasToken() bool {
	return p.Kind == RelationUnchanged || p.Kind == SchemaUnchanged || p.Kind == UpdatesUnchanged
}

// validatePreconditions validates filters against the schema, and tokens against the
// cluster.
func (tn *Tenant) validatePreconditions(ctx context.Context, g *graph.Graph, in []Precondition) error {
	for i, p := range in {
		if p.Kind == CheckAllowed {
			// The check is validated when it is evaluated.
			continue
		}

		field := fmt.Sprintf("preconditions[%d]", i)
		if p.hasToken() {
			if _, err := tn.revisionOfToken(ctx, p.Since, field+".since"); err != nil {
				return err
			}
		} else if err := p.Filter.ValidatePrecondition(); err != nil {
			return tupleError(err).underField(field)
		} else if err := checkFilter(g, p.Filter); err != nil {
			return err.underField(field)
		}
		if err := checkPreconditionNames(g, &p); err != nil {
			return err.underField(field)
		}
	}
	return nil
}

// revisionOfToken validates a consistency token and returns its revision. It rejects a future revision,
// because an "unchanged since" precondition on it would always hold. The field argument names the token's
// request field in errors.
func (tn *Tenant) revisionOfToken(ctx context.Context, token, field string) (uint64, error) {
	p, err := consistencytoken.Parse(token)
	if err != nil {
		return 0, malformedToken(field, token)
	}
	return p.Revision, tn.awaitToken(ctx, p, field, token)
}

// proposeError converts an error from proposing a command to an *Error.
func proposeError(err error) *Error {
	if errors.Is(err, store.ErrInvalidCommand) {
		// If the leader rather than this node rejected the command, only the error's text is available.
		why := err.Error()
		if invalid, ok := errors.AsType[*store.InvalidCommandError](err); ok {
			why = invalid.Cause.Error()
		}
		return &Error{Reason: apierr.InvalidRequest, Detail: apierr.Case("invalid_write"), Message: why, Fix: "change or split the write", Err: err}
	}
	return nodeError(err)
}

// outcomeError converts the outcome of a failed command to an *Error.
func outcomeError(outcome store.Outcome, command *store.Command) *Error {
	e := &Error{Message: outcome.Code.String(), Err: outcome.Err()}
	switch outcome.Code {
	case store.CodeAlreadyExists:
		e.Reason = apierr.TupleAlreadyExists
		e.Field = fmt.Sprintf("updates[%d].tuple", outcome.Index)
		e.Value = outcome.Detail
		e.Message = "tuple " + truncate(outcome.Detail) + " exists"
		e.Fix = "to replace it, use touch instead of create"
	case store.CodeDiffers:
		e.Reason = apierr.TupleConditionMismatch
		e.Field = fmt.Sprintf("updates[%d].tuple", outcome.Index)
		e.Value = outcome.Detail
		e.Message = "tuple " + truncate(outcome.Detail) + " exists with another condition"
		e.Fix = "delete it first"
	case store.CodeAbsent:
		e.Reason = apierr.TupleNotFound
		e.Field = fmt.Sprintf("updates[%d].tuple", outcome.Index)
		e.Value = outcome.Detail
		e.Message = "tuple " + truncate(outcome.Detail) + " does not exist"
		e.Fix = `to accept that, set on_missing to "ignore"`
	case store.CodeNotSingle, store.CodeCycle, store.CodeTooDeep:
		return rejectedUpdate(outcome.Code, outcome.Index, command.Updates[outcome.Index].Tuple)
	case store.CodeTooManyFollowed:
		return &Error{
			Reason:  apierr.ConstraintViolation,
			Detail:  apierr.Case("acyclic_relation"),
			Field:   "updates",
			Fix:     "send fewer updates in each write",
			Message: "the acyclic relations lead upwards from these tuples through too many objects for one write",
		}
	case store.CodePrecondition:
		if outcome.Index < len(command.Preconditions) {
			if name, isFence := strings.CutPrefix(command.Preconditions[outcome.Index].Record, fencePrefix); isFence {
				return fencedError(name)
			}
		}
		e.Reason = apierr.PreconditionFailed
		e.Field = fmt.Sprintf("preconditions[%d]", outcome.Index)
		e.Message = fmt.Sprintf("precondition %d failed: %s", outcome.Index, outcome.Detail)
		e.Fix = "reread the data, and retry if the write still applies"
	case store.CodeFactsChanged:
		// Clients do not see this error, because writeAuthorized retries.
		e.Reason = apierr.WriteConflict
	case store.CodeHorizon:
		e.Reason = apierr.ConsistencyTokenExpired
		e.Field = fmt.Sprintf("preconditions[%d].since", outcome.Index)
		e.Fix = "read again and use the token of that response"
	case store.CodeShapeInUse:
		e.Reason = apierr.SchemaOrphansTuples
		e.Field = "schema"
		e.Value = outcome.Detail
		e.Message = "the new schema does not allow stored tuples: " + outcome.Detail
		e.Fix = "delete these tuples first, or keep the subject types of the relation"
	case store.CodeTenantExists:
		e.Reason = apierr.TenantAlreadyExists
		e.Field = "tenant"
		e.Value = command.Tenant
		e.Message = fmt.Sprintf("tenant %q exists already", truncate(command.Tenant))
		e.Fix = "use the existing one or another name"
	case store.CodeTenantUnknown, store.CodeTenantIncarnation:
		return unknownTenant(command.Tenant)
	case store.CodeRequestReused:
		e.Reason = apierr.RequestIDReused
		e.Field = "request_id"
		e.Value = command.RequestID
		e.Fix = "use a new request ID for each different write"
	case store.CodeRequestTooOld:
		e.Reason = apierr.RequestIDExpired
		e.Field = "request_id"
		e.Value = command.RequestID
		e.Message = "the request id is too old (" + outcome.Detail + ")"
		e.Fix = "it is no longer known whether the write took effect; read the data to find out"
	case store.CodeRequestInFuture:
		e.Reason = apierr.RequestIDInFuture
		e.Field = "request_id"
		e.Value = command.RequestID
		e.Message = "the request id is from the future (" + outcome.Detail + ")"
		e.Fix = "check the clocks of the client and of the servers"
	case store.CodeInvalid:
		e.Reason = apierr.InvalidRequest
		e.Detail = apierr.Case("invalid_write")
		e.Message = outcome.Detail
	case store.CodeTooManyReplaced:
		e.Reason = apierr.LimitExceeded
		e.Detail = apierr.LimitName("replaced_tuples")
		e.Limit = store.MaxReplaced
		e.Field = fmt.Sprintf("updates[%d].tuple", outcome.Index)
		e.Message = "the write would replace " + outcome.Detail
		e.Fix = "replace fewer relations at a time, or delete their tuples by filter first"
	case store.CodeExhausted:
		e.Reason = apierr.CapacityExceeded
		e.Message = outcome.Detail
		e.Fix = "delete tuples, which is always possible; their space is free when no readable revision contains them"
	default:
		return internal(outcome.Err())
	}
	return e
}
