package authz

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// Schemas reads, compares and writes the schemas of a tenant.
type Schemas struct{ tenant *Tenant }

// Schemas returns the schemas of the tenant.
func (tn *Tenant) Schemas() Schemas { return Schemas{tn} }

// A WriteSchemaRequest replaces a tenant's schema.
type WriteSchemaRequest struct {
	Source string // text in the schema language
	// Constraints, if set, replace the tenant's constraints. Otherwise they stay unchanged.
	Constraints *Constraints
	// IfUnchangedSince is an optional consistency token. The write fails if the schema has changed
	// after its revision.
	IfUnchangedSince string
	// SkipUnchanged skips the write if the current schema has the same text. It is meant for programs that
	// write their schema on every start. Constraints must then be nil.
	SkipUnchanged bool
	// AllowUnusedValues lets a caveat stop using a parameter for which tuples store values.
	AllowUnusedValues bool
}

// A Warning is a possible mistake in a valid schema.
type Warning = schema.Warning

// Write replaces the tenant's schema. For an OpenFGA store, it can change only the constraints.
//
// Write fails if the new schema violates a constraint, would break a sync, or rejects a stored tuple or its
// caveat context. Expired tuples do not cause a failure: Write deletes the ones that the new schema rejects.
func (s Schemas) Write(ctx context.Context, by Caller, request WriteSchemaRequest) (token string, warnings []Warning, err error) {
	tn := s.tenant
	if _, err := tn.latestView(); err == nil {
		tn.chargeRequest(ctx)
	}

	next := &nextSchema{compiler: &tn.service.compiler, source: request.Source}
	defer next.release()
	// Compile first, so that errors in the schema are reported regardless of the state of the tenant and the
	// cluster.
	if err := next.prove(ctx, Constraints{}); err != nil {
		return "", nil, err
	}
	warnings = next.compiled.warnings

	// Each attempt validates against this node's data, and is retried if that data was outdated. After the
	// first validation error, the node catches up and sets caughtUp. The raced flag records whether the last
	// attempt conflicted with a tuple write rather than with a schema write.
	var caughtUp, raced bool
	for range maxRevalidations {
		if request.SkipUnchanged {
			if current, err := s.Read(ctx, Consistency{Mode: Latest}); err == nil && current.Source == request.Source {
				return current.Token, warnings, nil
			}
		}

		seen := tn.log.Store().Revision()
		command, err := s.command(ctx, by, &request, next)
		if errors.Is(err, errDeletedExpired) {
			raced = true
			continue
		}
		if err != nil {
			if caughtUp {
				return "", nil, err
			}
			caughtUp, err = tn.log.shouldRevalidate(ctx, seen, err)
			if caughtUp {
				continue
			}
			return "", nil, err
		}

		out, err := tn.log.replicate(ctx, command)
		if err != nil {
			e := proposeError(err)
			if e.Reason == apierr.RequestTooLarge {
				e.Field = "schema"
			}
			return "", nil, e
		}

		isOutdated := out.Code == store.CodeSchemaChanged || out.Code == store.CodePrecondition || out.Code == store.CodeTenantIncarnation
		switch {
		case out.Code == store.OK:
			return tn.log.tokenAt(command.Incarnation, out.Revision), warnings, nil
		case out.Code == store.CodePrecondition && !isRace(out, &command) && request.IfUnchangedSince != "":
			return "", nil, &Error{
				Reason:  apierr.VersionConflict,
				Detail:  apierr.ResourceType("schema"),
				Field:   "if_unchanged_since",
				Value:   request.IfUnchangedSince,
				Message: "the schema has changed since: " + out.Detail,
				Fix:     "read it again and merge your changes",
			}
		case !isRace(out, &command) && !isOutdated:
			return "", nil, outcomeError(out, &command)
		}

		if err := tn.log.Wait(ctx, out.Revision); err != nil {
			return "", nil, nodeError(err)
		}
		raced = isRace(out, &command)
	}

	e := schemaBusy()
	if raced {
		e.Message = "tuples that the new schema affects keep being written"
		e.Fix = "pause these writes, or add a caveat with another name instead of changing one"
	}
	return "", nil, e
}

// isRace reports whether the schema command c lost a race with a tuple write. The proposer scans for tuples
// that conflict with the new schema or its constraints, but such a tuple may be written between the scan and
// the command.
func isRace(o store.Outcome, c *store.Command) bool {
	if o.Code != store.CodePrecondition && o.Code != store.CodeHorizon {
		return o.Code == store.CodeShapeInUse
	}
	kind := c.Preconditions[o.Index].Kind
	return kind == store.PreParamsUnwritten || kind == store.PreSingle
}

// A nextSchema is a schema that is being written. It caches the compiled schema and the results of its
// constraint checks across the attempts of one write. Call release when it is no longer needed.
type nextSchema struct {
	compiler *compiler
	source   string
	// compiled is nil until the schema has been compiled.
	compiled *candidateSchema
}

// prove compiles the schema and checks the constraints against it. It returns an error if the schema is
// invalid or violates a constraint. A repeated call with the same constraints reuses the earlier result.
func (n *nextSchema) prove(ctx context.Context, constraints Constraints) error {
	if n.compiled == nil || !n.compiled.constraints.Equal(constraints) {
		n.release()
		compiled, err := n.compiler.compileCandidate(ctx, n.source, constraints)
		if err != nil {
			return err
		}
		n.compiled = compiled
	}
	if rejection := brokenConstraint(n.compiled.results); rejection != nil {
		return rejection
	}
	return nil
}

func (n *nextSchema) release() {
	if n.compiled != nil {
		n.compiled.release()
		n.compiled = nil
	}
}

// rejectForOpenFGAStore returns an error if v's tenant is an OpenFGA store, whose schema may be changed only
// by writing a model. It allows a write that sets constraints and leaves the schema's text unchanged.
func rejectForOpenFGAStore(v store.View, source string, constraints *Constraints) *Error {
	current, _, hasModel := v.Record(store.SchemaRecord)
	if !isOpenFGAStore(v) || (constraints != nil && hasModel && string(current) == source) {
		return nil
	}
	return tenantHasModels(v.Tenant())
}

// errDeletedExpired means that Schemas.command has deleted expired tuples, and must be called again.
var errDeletedExpired = errors.New("expired tuples were deleted")

// command validates the request against this node's newest view, and returns the command that writes the schema. The
// command fails if a tuple that the new schema does not allow is written in the meantime.
func (s Schemas) command(ctx context.Context, by Caller, request *WriteSchemaRequest, next *nextSchema) (store.Command, error) {
	tn := s.tenant
	command := store.Command{Kind: store.KindWrite, Tenant: tn.name.stored, Actor: by.Name, Address: by.Address, Reason: by.Reason}

	// Wait for the token before taking the view, so that the view is not older than the precondition.
	var since uint64
	if request.IfUnchangedSince != "" {
		var err error
		since, err = tn.revisionOfToken(ctx, request.IfUnchangedSince, "if_unchanged_since")
		if err != nil {
			return command, err
		}
	}

	view, err := tn.latestView()
	if err != nil {
		return command, err
	}
	if request.IfUnchangedSince == "" {
		since = view.Revision()
	}

	if rejection := rejectForOpenFGAStore(view, request.Source, request.Constraints); rejection != nil {
		return command, rejection
	}
	constraints, err := permittedConstraintChangeAt(ctx, view, request.Constraints)
	if err != nil {
		return command, err
	}
	if err := next.prove(ctx, constraints.next); err != nil {
		return command, err
	}

	command.Records, err = s.records(ctx, view, by, request.Source, constraints)
	if err != nil {
		return command, err
	}
	command.CompiledSize = next.compiled.graph.Size()
	command.Incarnation = view.Incarnation()

	_, _, written := view.Record(store.SchemaRecord)
	// Always add a precondition when writing a tenant's first schema, so that concurrent writers do not
	// overwrite each other.
	if !written || request.IfUnchangedSince != "" {
		command.Preconditions = []store.Precondition{{Kind: store.PreRecordUnchanged, Record: store.SchemaRecord, Since: since}}
	}
	if !written {
		return command, nil
	}

	old, rev, err := tn.graphOf(ctx, view)
	if err != nil {
		return command, err
	}
	command.SchemaRevision = rev
	if rev > since {
		// The schema has changed since the caller's token, so the precondition will fail. Skip the search for
		// orphans, whose error would hide that failure.
		return command, nil
	}

	if err := tn.requireSyncsFit(ctx, view, old, next.compiled.graph); err != nil {
		return command, err
	}
	command.SyncsCheckedAt = view.Revision()

	change, err := s.changeOf(ctx, old, next.compiled.graph, request.AllowUnusedValues)
	if err != nil {
		return command, err
	}
	change.require(&command, view.Revision())
	hadExpired, err := s.clearOrphans(ctx, by, view, change)
	if err != nil {
		return command, err
	}
	if hadExpired {
		return command, errDeletedExpired
	}

	single, err := tn.requireSingle(ctx, view, constraints)
	command.Preconditions = append(command.Preconditions, single...)
	return command, err
}

// A SchemaText is a schema as it was written.
type SchemaText struct {
	Source      string
	Constraints Constraints
	// Token is the token of the view that was read.
	Token string
}

// Read returns the text and the constraints of the tenant's schema at a view that satisfies c.
func (s Schemas) Read(ctx context.Context, c Consistency) (SchemaText, error) {
	tn := s.tenant
	v, err := tn.view(ctx, c)
	if err != nil {
		return SchemaText{}, err
	}
	text, _, ok := v.Record(store.SchemaRecord)
	if !ok {
		// graphOf returns the error for a tenant without a schema.
		_, _, err := tn.graphOf(ctx, v)
		return SchemaText{}, err
	}
	constraints, err := ConstraintsAt(v)
	return SchemaText{Source: string(text), Constraints: constraints, Token: tn.log.token(v)}, err
}

// A ParsedSchema holds the types and caveats of a schema.
type ParsedSchema = schema.Schema

// Describe returns the tenant's parsed schema at a view that satisfies c. The result is shared, so callers
// must not modify it.
func (s Schemas) Describe(ctx context.Context, c Consistency) (parsed *ParsedSchema, token string, err error) {
	tn := s.tenant
	v, g, err := tn.viewAndGraph(ctx, c)
	if err != nil {
		return nil, "", err
	}
	return g.Schema(), tn.log.token(v), nil
}
