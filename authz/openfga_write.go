package authz

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// An OpenFGAWriteRequest changes the tuples of an OpenFGA store atomically.
type OpenFGAWriteRequest struct {
	// Model is the ID of the model to validate Writes against. The default is the newest model.
	Model  string
	Writes []tuple.Tuple
	// Deletes are not checked against a model.
	Deletes []tuple.Key

	// IgnoreExisting accepts a write of a tuple that exists with the same caveat and context.
	IgnoreExisting bool
	// IgnoreMissing accepts a deletion of a tuple that does not exist.
	IgnoreMissing bool
}

// Write changes the tuples of the OpenFGA store, and returns once the change is durable. It returns the ID of
// the model that it validated against, or "" if there is no model. Whether a tuple already exists is decided
// when the write is applied, not when it is validated.
func (s *OpenFGAStore) Write(ctx context.Context, by Caller, r OpenFGAWriteRequest) (model string, err error) {
	tn := &s.tenant
	updates := updatesOf(r.Deletes, r.Writes, Create)
	_, err = s.write(ctx, by, updates, func(v store.View, c *store.Command) error {
		c.AcceptEqual = r.IgnoreExisting
		c.RejectAbsent = !r.IgnoreMissing

		g, id, err := tn.modelGraph(ctx, v, r.Model)
		model = id
		switch {
		case len(r.Writes) == 0 && hasDetail(err, apierr.SchemaNotFound, apierr.ResourceModel):
			// Deletions need no model.
		case err != nil:
			return err
		case len(r.Writes) > 0:
			if err := prepareDependencies(ctx, tn.service.scheduler, g); err != nil {
				return err
			}
			c.Revokes = onlyRevokes(g, v, updates)
			if r.Model == "" {
				// The write must fail, and be validated again, if a newer model arrives first.
				_, c.SchemaRevision, _ = v.Record(store.SchemaRecord)
			}
		}

		return checkEach(ctx, tn.service.scheduler, g, updates, checkOpenFGAUpdate)
	})
	if err != nil {
		return "", openFGAWriteError(err, len(r.Deletes))
	}
	return model, nil
}

// updatesOf converts deletions and writes to updates, with the deletions first. The writes use the operation
// writeOp.
func updatesOf(deletes []tuple.Key, writes []tuple.Tuple, writeOp Op) []Update {
	updates := make([]Update, 0, len(deletes)+len(writes))
	for _, k := range deletes {
		updates = append(updates, Update{Op: Delete, Tuple: tuple.Tuple{Object: k.Object, Relation: k.Relation, Subject: k.Subject}})
	}
	for _, t := range writes {
		updates = append(updates, Update{Op: writeOp, Tuple: t})
	}
	return updates
}

// write proposes updates to the OpenFGA store. The validate callback receives this node's newest view. It
// must check the updates and fill in the rest of the command.
func (s *OpenFGAStore) write(ctx context.Context, by Caller, updates []Update, validate func(store.View, *store.Command) error) (WriteResult, error) {
	tn := &s.tenant
	return tn.log.writeValidated(ctx, func() (store.Command, error) {
		v, err := tn.latestView()
		if err != nil {
			return store.Command{}, err
		}
		if !isOpenFGAStore(v) {
			return store.Command{}, unknownTenant(tn.name.shown)
		}

		tn.chargeRequest(ctx)
		c := store.Command{
			Kind:        store.KindWrite,
			Tenant:      tn.name.stored,
			Incarnation: v.Incarnation(),
			Actor:       by.Name,
			Address:     by.Address,
			Reason:      by.Reason,
			Updates:     updates,
		}
		if err := validate(v, &c); err != nil {
			return c, err
		}
		err = requireWriter(v, &c, "")
		return c, err
	}, 0)
}

// openFGAWriteError rewrites the field path in a write's error from "updates[i]" to "deletes[j]" or
// "writes[j]". The second argument is the number of deletions, which come first among the updates.
func openFGAWriteError(err error, deletes int) error {
	var e *Error
	var i int
	if !errors.As(err, &e) {
		return err
	}
	if _, scanErr := fmt.Sscanf(e.Field, "updates[%d]", &i); scanErr != nil {
		return err
	}

	renamed := *e
	list := "deletes"
	if i >= deletes {
		list = "writes"
		i -= deletes
	}
	_, subfield, _ := strings.Cut(e.Field, ".tuple")
	renamed.Field = fmt.Sprintf("%s[%d]%s", list, i, subfield)

	switch e.Reason {
	case apierr.DuplicateUpdate:
		renamed.Message = truncate(e.Value) + " occurs twice in the write"
	case apierr.TupleAlreadyExists:
		renamed.Fix = `delete it first, or set on_duplicate to "ignore"`
	}
	return &renamed
}

// checkOpenFGAUpdate validates an update of an OpenFGA store. A deletion is not checked against the model,
// because there may be stored tuples that only another model allows.
func checkOpenFGAUpdate(g *graph.Graph, u *Update) error {
	if u.Op == Delete {
		return u.Tuple.Key().Validate()
	}
	return checkUpdate(g, u)
}

// checkImportedOpenFGAUpdate validates an update that imports a tuple into an OpenFGA store. It ignores the
// models, because the source may have tuples that none of them allows.
func checkImportedOpenFGAUpdate(_ *graph.Graph, u *Update) error {
	switch {
	case u.Op == Delete:
		return u.Tuple.Key().Validate()
	case !u.Tuple.ExpireTime.IsZero():
		return &tuple.FieldError{Field: "expires_at", Value: u.Tuple.ExpireTime.String(), Hint: "the tuples of a store do not expire"}
	}
	return u.Tuple.Validate()
}

// An OpenFGAImportRequest adds data from a backup or from another server to an OpenFGA store.
type OpenFGAImportRequest struct {
	Tenant string
	// Restoring must be true if Tenant is being restored. See BeginRestore.
	Restoring bool

	// Model, if set, is added under its existing ID, together with Assertions. Models must be imported
	// oldest first, and may be imported again.
	Model      *Model
	Assertions []byte
	// Writes replace any stored tuples with the same keys.
	Writes  []tuple.Tuple
	Deletes []tuple.Key
}

// Import writes r.Model and then the tuples, which are not validated against any model. It returns the
// consistency token of the tuple write, or "" if the request has no tuples. It is safe to retry.
func (s OpenFGAStores) Import(ctx context.Context, by Caller, r OpenFGAImportRequest) (token string, err error) {
	tn, err := s.service.openNew(ctx, r.Tenant)
	if err != nil {
		return "", err
	}
	if r.Restoring {
		tn = tn.restoring()
	} else {
		tn = tn.Retrying()
	}
	st := OpenFGAStore{tn}
	return st.importPart(ctx, by, r)
}

// importPart implements OpenFGAStores.Import. It ignores r.Tenant and r.Restoring.
func (s *OpenFGAStore) importPart(ctx context.Context, by Caller, r OpenFGAImportRequest) (token string, err error) {
	if r.Model != nil {
		if err := s.importModel(ctx, by, *r.Model, r.Assertions); err != nil {
			return "", err
		}
	}
	updates := updatesOf(r.Deletes, r.Writes, Touch)
	if len(updates) == 0 {
		return "", nil
	}
	result, err := s.write(ctx, by, updates, func(v store.View, c *store.Command) error {
		c.Records = copiedShapeRecords(v, updates)
		return checkEach(ctx, s.tenant.service.scheduler, nil, updates, checkImportedOpenFGAUpdate)
	})
	return result.Token, openFGAWriteError(err, len(r.Deletes))
}
