package openfga

import (
	"context"
	"errors"
	"fmt"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/codec"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/openfga"
)

// WriteAuthorizationModel adds a model to a store. The new model becomes the default for requests that do not
// specify a model ID.
func (s *server) WriteAuthorizationModel(ctx context.Context, r *fga.WriteAuthorizationModelRequest) (*fga.WriteAuthorizationModelResponse, error) {
	if err := checkIDs(r.GetStoreId(), ""); err != nil {
		return nil, err
	}

	m := &fga.AuthorizationModel{SchemaVersion: r.GetSchemaVersion(), TypeDefinitions: r.GetTypeDefinitions(), Conditions: r.GetConditions()}
	// The encoding is deterministic, so that equal models can be recognized and stored only once.
	original, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode model: %w", err)
	}

	if len(original) > authz.MaxModelBytes {
		return nil, &authz.Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitName("model_size"),
			Limit:   authz.MaxModelBytes,
			Message: fmt.Sprintf("the model has %d bytes", len(original)),
			Fix:     fmt.Sprintf("the limit is %d", authz.MaxModelBytes),
		}
	}
	if err := authz.CheckModelObjects(codec.CountMessages(m, original)); err != nil {
		return nil, err
	}
	if e := validate(r); e != nil {
		if e.Reason != apierr.RequestTooLarge {
			e.Reason = apierr.InvalidSchema
		}
		return nil, e
	}

	text, err := openfga.TextWithPauses(func() error { return authz.Yield(ctx) }, m)
	if stopped, ok := errors.AsType[*authz.Error](err); ok {
		return nil, stopped
	}
	if err != nil {
		return nil, modelError(err.Error())
	}

	store, err := s.service.OpenFGAStores().Open(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	id, err := store.WriteModel(ctx, guard.CallerOf(ctx), authz.Model{Original: original, Schema: text})
	// Drop the line and column of a schema error. They refer to the generated text, which the caller
	// has never seen.
	if e, ok := errors.AsType[*schema.Error](err); ok {
		return nil, modelError(e.Message)
	}
	return &fga.WriteAuthorizationModelResponse{AuthorizationModelId: id}, err
}

func modelError(message string) *authz.Error {
	return &authz.Error{Reason: apierr.InvalidSchema, Message: message}
}

// ReadAuthorizationModel returns a model as it was written.
func (s *server) ReadAuthorizationModel(ctx context.Context, r *fga.ReadAuthorizationModelRequest) (*fga.ReadAuthorizationModelResponse, error) {
	if e := validate(r); e != nil {
		return nil, e
	}
	store, err := s.service.OpenFGAStores().Open(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	stored, err := store.Model(ctx, r.GetId())
	if err != nil {
		return nil, err
	}
	m, err := newModel(ctx, stored)
	return &fga.ReadAuthorizationModelResponse{AuthorizationModel: m}, err
}

// ReadAuthorizationModels returns a page of models, newest first.
func (s *server) ReadAuthorizationModels(ctx context.Context, r *fga.ReadAuthorizationModelsRequest) (*fga.ReadAuthorizationModelsResponse, error) {
	if e := validate(r); e != nil {
		return nil, e
	}
	store, err := s.service.OpenFGAStores().Open(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	models, next, err := store.Models(ctx, r.GetContinuationToken(), pageSizeOf(r.GetPageSize()))
	for err == nil && modelsThatFit(models) < len(models) {
		models, next, err = store.Models(ctx, r.GetContinuationToken(), modelsThatFit(models))
	}
	if err != nil {
		return nil, err
	}
	out := &fga.ReadAuthorizationModelsResponse{ContinuationToken: next}
	for _, stored := range models {
		if err := authz.Yield(ctx); err != nil {
			return nil, err
		}
		m, err := newModel(ctx, stored)
		if err != nil {
			return nil, err
		}
		out.AuthorizationModels = append(out.AuthorizationModels, m)
	}
	return out, nil
}

// modelsThatFit returns how many of the models belong on one page, so that decoding a page takes no more memory
// than decoding the largest possible model. The first model always fits.
func modelsThatFit(models []authz.Model) int {
	objects := 0
	for i, m := range models {
		objects += codec.CountMessages(&fga.AuthorizationModel{}, m.Original)
		if i > 0 && objects > authz.MaxModelObjects {
			return i
		}
	}
	return len(models)
}

func newModel(ctx context.Context, stored authz.Model) (*fga.AuthorizationModel, error) {
	m := &fga.AuthorizationModel{}
	if err := decodeStored(ctx, stored.Original, m); err != nil {
		return nil, err
	}
	m.Id = stored.ID
	return m, nil
}

// decodeStored decodes a stored model or its assertions, and charges the memory to the caller in the meantime.
func decodeStored(ctx context.Context, data []byte, m proto.Message) error {
	release, err := guard.HoldObjects(ctx, codec.CountMessages(m, data))
	if err != nil {
		return err
	}
	defer release()
	if err := proto.Unmarshal(data, m); err != nil {
		return fmt.Errorf("decode the stored %s: %w", proto.MessageName(m).Name(), err)
	}
	return nil
}

// WriteAssertions replaces the assertions of a model. It checks that they are valid for the model, but
// does not evaluate them.
func (s *server) WriteAssertions(ctx context.Context, r *fga.WriteAssertionsRequest) (*fga.WriteAssertionsResponse, error) {
	if e := validate(r); e != nil {
		return nil, e
	}

	tenant, err := s.service.Tenant(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	// Models never change, so any revision that contains the model is fresh enough.
	evaluator, err := tenant.Evaluator(ctx, selectModel(r.GetAuthorizationModelId()), authz.Consistency{Mode: authz.Any})
	if err != nil {
		return nil, err
	}
	for i, a := range r.GetAssertions() {
		if err := authz.Yield(ctx); err != nil {
			return nil, err
		}
		if e := checkAssertion(ctx, &evaluator, a); e != nil {
			return nil, inItem(e, "assertions", i)
		}
	}

	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(&fga.Assertions{Assertions: r.GetAssertions()})
	if err != nil {
		return nil, fmt.Errorf("encode assertions: %w", err)
	}
	store, err := s.service.OpenFGAStores().Open(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	return &fga.WriteAssertionsResponse{}, store.WriteAssertions(ctx, guard.CallerOf(ctx), evaluator.Model, data)
}

func checkAssertion(ctx context.Context, evaluator *authz.Evaluator, a *fga.Assertion) *authz.Error {
	q, e := queryOf(a.GetTupleKey(), a.GetContext())
	if e != nil {
		return e
	}
	contextual, e := contextualOf(ctx, a.GetContextualTuples())
	if e != nil {
		return e
	}
	if err := evaluator.Validate(ctx, &q, contextual); err != nil {
		return guard.DomainError(err)
	}
	return nil
}

// ReadAssertions returns the assertions of a model.
func (s *server) ReadAssertions(ctx context.Context, r *fga.ReadAssertionsRequest) (*fga.ReadAssertionsResponse, error) {
	if e := validate(r); e != nil {
		return nil, e
	}
	store, err := s.service.OpenFGAStores().Open(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	data, err := store.Assertions(ctx, r.GetAuthorizationModelId())
	if err != nil {
		return nil, err
	}
	var stored fga.Assertions
	if err := decodeStored(ctx, data, &stored); err != nil {
		return nil, err
	}
	setHeader(ctx, ModelHeader, r.GetAuthorizationModelId())
	return &fga.ReadAssertionsResponse{AuthorizationModelId: r.GetAuthorizationModelId(), Assertions: stored.GetAssertions()}, nil
}
