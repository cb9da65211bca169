package authz

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// Size limits for OpenFGA models.
const (
	// MaxModelBytes limits Model.Original, which must fit into one command.
	MaxModelBytes = store.MaxCommandBytes - 48<<10
	// MaxModelObjects limits the nested messages in Model.Original, each of which takes about 100 bytes when
	// it is decoded. This package treats the model as opaque, so the API adapters enforce the limit. It
	// must not be lower than the number of JSON objects that a request may have, or existing models could not
	// be restored.
	MaxModelObjects = 200_000
	// MaxAssertionBytes limits the assertions of one model.
	MaxAssertionBytes = 256 << 10
	// modelPageBytes limits the size of a page of models, because gRPC clients reject messages over 4 MiB.
	modelPageBytes = 3 << 20
)

// CheckModelObjects returns an error if a model with n nested messages exceeds MaxModelObjects. Writes and
// imports both call it, so that every model that can be written can also be restored.
func CheckModelObjects(n int) error {
	if n <= MaxModelObjects {
		return nil
	}
	return &Error{
		Reason:  apierr.RequestTooLarge,
		Detail:  apierr.LimitItemCount,
		Limit:   MaxModelObjects,
		Message: fmt.Sprintf("the model has %d nested objects", n),
		Fix:     fmt.Sprintf("the limit is %d; use fewer types and relations, or simpler definitions", MaxModelObjects),
	}
}

// maxModelAttempts limits how often a change to an OpenFGA store's models is retried after a conflict. It is
// high because all instances of an application may write their model at the same time.
const maxModelAttempts = 1000

// WriteModel adds a model to the OpenFGA store, and returns the ID that it assigned to the model. The model's
// text becomes the tenant's schema, and must satisfy the tenant's constraints.
//
// Unlike a schema write, WriteModel does not fail because of stored tuples that the model does not allow. The
// model simply ignores them.
func (s *OpenFGAStore) WriteModel(ctx context.Context, by Caller, m Model) (id string, err error) {
	tn := &s.tenant
	if _, err := tn.openFGAStoreView(ctx, Any); err != nil {
		return "", err
	}
	size, err := tn.service.compiler.checkModel(ctx, m)
	if err != nil {
		return "", err
	}

	err = s.changeModels(ctx, by, func(c *modelChange) (err error) {
		m.ID, err = nextModelID(ulid.Timestamp(time.Unix(0, tn.service.now())), c.newest)
		if err != nil {
			return err
		}
		return s.addModel(ctx, c, m, size)
	})
	if err != nil {
		return "", err
	}
	return m.ID, nil
}

// checkModel returns the size of m's compiled schema, in bytes. It fails if m.Original is empty or too large,
// or if m.Schema does not compile.
func (c *compiler) checkModel(ctx context.Context, m Model) (int64, error) {
	if len(m.Original) == 0 || len(m.Original) > MaxModelBytes {
		return 0, &Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitName("model_size"),
			Limit:   MaxModelBytes,
			Field:   "model",
			Message: fmt.Sprintf("the model has %d bytes", len(m.Original)),
			Fix:     fmt.Sprintf("use 1 to %d bytes", MaxModelBytes),
		}
	}
	return c.compiledSize(ctx, m.Schema, Constraints{})
}

// addModel adds m to the pending change c. It fails if m violates a constraint or would break a sync. size is
// the compiled size that checkModel returned.
func (s *OpenFGAStore) addModel(ctx context.Context, c *modelChange, m Model, size int64) error {
	constraints, err := permittedConstraintChangeAt(ctx, c.view, m.Constraints)
	if err != nil {
		return err
	}
	if !constraints.next.IsEmpty() {
		_, err := s.tenant.service.compiler.compiledSize(ctx, m.Schema, constraints.next)
		if rejection, ok := errors.AsType[*Error](err); ok && rejection.Reason == apierr.SchemaBreaksConstraint {
			rejection.Fix += ", before you write the model"
		}
		if err != nil {
			return err
		}
	}

	if err := s.tenant.requireSyncsFitModel(ctx, c.view, m.Schema); err != nil {
		return err
	}

	c.preconditions, err = s.tenant.requireSingle(ctx, c.view, constraints)
	c.preconditions = append(c.preconditions, store.Precondition{Kind: store.PreRecordUnchanged, Record: syncTableRecord, Since: c.view.Revision()})
	c.addModel(m, size, constraints)
	return err
}

// changeModels updates the OpenFGA store's models with optimistic concurrency control. The callback collects
// record updates at the latest view. changeModels proposes them, and starts over if another change was
// committed first. If the updates are too large for one command, it writes some of them and then starts over.
func (s *OpenFGAStore) changeModels(ctx context.Context, by Caller, change func(*modelChange) error) error {
	tn := &s.tenant
	for range maxModelAttempts {
		v, err := tn.openFGAStoreView(ctx, Latest)
		if err != nil {
			return err
		}
		collected := &modelChange{view: v, newest: NewestModelAt(v)}
		if err := change(collected); err != nil || len(collected.records) == 0 {
			return err
		}

		c := collected.command(by)
		part, isPart := collected.firstPart(&c)
		if isPart {
			c = part.command(by)
		}
		c.CompiledSize = collected.compiledSize

		_, err = tn.log.propose(ctx, c)
		if err == nil && isPart {
			continue
		}
		if !hasReason(err, apierr.PreconditionFailed) && !hasReason(err, apierr.ConsistencyTokenExpired) {
			return err
		}
	}
	return schemaBusy()
}

// importModel adds a model under its existing ID, and sets its assertions. It is idempotent. Models must be
// imported in the order of their IDs.
func (s *OpenFGAStore) importModel(ctx context.Context, by Caller, m Model, assertions []byte) error {
	if !ValidULID(m.ID) {
		return &Error{Reason: apierr.InvalidField, Field: "model.id", Value: m.ID, Message: "invalid model ID", Fix: "use a ULID"}
	}
	if err := checkAssertions(assertions); err != nil {
		return err
	}
	size, err := s.tenant.service.compiler.checkModel(ctx, m)
	if err != nil {
		return err
	}

	return s.changeModels(ctx, by, func(c *modelChange) error {
		old, _, exists := modelAt(c.view, m.ID)
		switch {
		case m.ID > c.newest:
			if err := s.addModel(ctx, c, m, size); err != nil {
				return err
			}
		case !exists || !bytes.Equal(old.Original, m.Original):
			return &Error{
				Reason:  apierr.InvalidState,
				Detail:  apierr.Case("model_conflict"),
				Field:   "model.id",
				Value:   m.ID,
				Message: fmt.Sprintf("the store already has another model with the ID %s or a later one", m.ID),
				Fix:     "delete the store and import it again; write no models here until the import has finished",
			}
		}
		c.setAssertions(m.ID, assertions)
		return nil
	})
}

// modelView returns a view for reading the given model, at the service's default consistency mode. If that
// view lacks the model, the node may be lagging, so modelView catches up and returns the latest view instead.
func (s *OpenFGAStore) modelView(ctx context.Context, model string) (store.View, error) {
	tn := &s.tenant
	mode := tn.service.DefaultMode()
	v, err := tn.openFGAStoreView(ctx, mode)
	if err == nil && mode != Latest && modelText(v, model) == nil {
		return tn.openFGAStoreView(ctx, Latest)
	}
	return v, err
}

// Model returns the model with the given ID, read at the service's default consistency mode.
func (s *OpenFGAStore) Model(ctx context.Context, id string) (Model, error) {
	v, err := s.modelView(ctx, id)
	if err != nil {
		return Model{}, err
	}
	m, _, ok := modelAt(v, id)
	if !ok {
		return Model{}, unknownModel(id)
	}
	return m, nil
}

// Models returns a page of up to limit models, newest first. It reads at the service's default consistency
// mode. A page may be shorter if the models are large.
//
// To get the following page, pass the returned cursor to another call. The cursor is empty after the last
// page.
func (s *OpenFGAStore) Models(ctx context.Context, from string, limit int) (models []Model, next string, err error) {
	tn := &s.tenant
	v, err := tn.openFGAStoreView(ctx, tn.service.DefaultMode())
	if err != nil {
		return nil, "", err
	}

	id, err := tn.log.keyOfCursor(from, "models", tn.name.shown)
	if err != nil {
		return nil, "", err
	}
	if id == "" {
		id = NewestModelAt(v)
	}

	for size := 0; id != ""; {
		m, previous, ok := modelAt(v, id)
		if !ok {
			return nil, "", otherTenant("cursor", from)
		}
		size += len(m.Original)
		if len(models) == limit || size > modelPageBytes {
			return models, tn.log.cursorOfKey(id, "models", tn.name.shown), nil
		}
		models = append(models, m)
		id = previous
	}
	return models, "", nil
}

// WriteAssertions replaces a model's assertions. This package treats them as opaque data.
func (s *OpenFGAStore) WriteAssertions(ctx context.Context, by Caller, model string, data []byte) error {
	if err := checkAssertions(data); err != nil {
		return err
	}
	return s.changeModels(ctx, by, func(c *modelChange) error {
		if modelText(c.view, model) == nil {
			return unknownModel(model)
		}
		c.setAssertions(model, data)
		return nil
	})
}

func checkAssertions(data []byte) error {
	if len(data) <= MaxAssertionBytes {
		return nil
	}
	return &Error{
		Reason:  apierr.RequestTooLarge,
		Detail:  apierr.LimitName("assertion_size"),
		Limit:   MaxAssertionBytes,
		Field:   "assertions",
		Message: fmt.Sprintf("the assertions have %d bytes", len(data)),
		Fix:     fmt.Sprintf("use at most %d", MaxAssertionBytes),
	}
}

// Assertions returns the assertions of a model, or nil if it has none. It reads at the service's default
// consistency mode. The caller must not modify the result.
func (s *OpenFGAStore) Assertions(ctx context.Context, model string) ([]byte, error) {
	v, err := s.modelView(ctx, model)
	if err != nil {
		return nil, err
	}
	if modelText(v, model) == nil {
		return nil, unknownModel(model)
	}
	data, _, _ := v.Record(assertionsKey + model)
	return data, nil
}

// openModel implements Evaluator.open for a request that selects an OpenFGA model. If this node does not know
// the OpenFGA store or the model, it catches up and tries again.
func (ev *Evaluator) openModel(ctx context.Context, tn *Tenant, m ModelSelector) error {
	v, err := tn.openFGAStoreView(ctx, ev.mode)
	if err != nil {
		return err
	}

	g, id, err := tn.modelGraph(ctx, v, m.ID)
	if err != nil {
		if ev.mode != Latest && (hasDetail(err, apierr.ResourceNotFound, apierr.ResourceModel) || hasDetail(err, apierr.SchemaNotFound, apierr.ResourceModel)) {
			ev.mode = Latest
			return ev.openModel(ctx, tn, m)
		}
		return err
	}

	ev.Model = id
	if err := ev.use(ctx, tn, v, g, tn.log.token(v)); err != nil {
		return err
	}
	if m.OnSelect != nil {
		m.OnSelect(ctx, id)
	}
	return nil
}

// modelGraph returns the compiled schema and the ID of an OpenFGA model. If model is empty, it uses the
// newest model. Models with different texts have different graphs, so they share no cached results.
func (tn *Tenant) modelGraph(ctx context.Context, v store.View, model string) (g *graph.Graph, id string, err error) {
	switch newest := NewestModelAt(v); {
	case model == "" && newest == "":
		return nil, "", &Error{
			Reason:  apierr.SchemaNotFound,
			Detail:  apierr.ResourceModel,
			Message: fmt.Sprintf("store %s has no model", v.Tenant()),
			Fix:     "write one first",
		}
	case model == "" || model == newest:
		g, _, err = tn.graphOf(ctx, v)
		return g, newest, err
	}

	text := modelText(v, model)
	if text == nil {
		return nil, "", unknownModel(model)
	}
	if tn.log.isPartial() {
		// The edge replicates only the tuples that the newest model needs. An older model could treat other
		// tuples as bans.
		return nil, "", NotServedByEdge("this edge copies only some permissions, so it answers only in the newest model")
	}
	g, err = tn.graphOfText(ctx, v, text)
	return g, model, err
}

func unknownModel(id string) *Error {
	return &Error{
		Reason:  apierr.ResourceNotFound,
		Detail:  apierr.ResourceModel,
		Field:   "model",
		Value:   id,
		Message: fmt.Sprintf("the store has no model %q", truncate(id)),
		Fix:     "use the ID of one of its models, or none for the newest",
	}
}

func tenantHasModels(tenant string) *Error {
	return &Error{
		Reason:  apierr.InvalidState,
		Detail:  apierr.Case("openfga_store"),
		Field:   "tenant",
		Value:   tenant,
		Message: fmt.Sprintf("tenant %q is an OpenFGA store, whose schema is its newest model", tenant),
		Fix: `write a model with the OpenFGA API, for example with "fga model write"; ` +
			`to change only the constraints, edit the output of "pemba schema read --yaml"`,
	}
}
