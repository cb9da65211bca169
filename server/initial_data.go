package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A policy is the initial data that a node loads at startup: the validated schema, constraints and tuples
// from the Config.Load file. If only Config.StoreID is set, all fields except storeID are empty.
type policy struct {
	file        string
	schema      string
	constraints authz.Constraints
	tuples      []tuple.Tuple

	// digest is the SHA-256 hash of the main file. It does not cover referenced files.
	digest [sha256.Size]byte

	// model is set if the schema was converted from an OpenFGA model.
	model []byte
	// storeName is set if the file is an OpenFGA store file.
	storeName string

	// storeID is the ID of the OpenFGA store that the policy is loaded into. It is empty if the policy is for
	// the default tenant.
	storeID string

	// isLoadStarted is set by the first call of Server.loadPolicy.
	isLoadStarted bool
}

// policyOf returns the policy to load at startup, or nil if c does not configure one.
func policyOf(log *slog.Logger, c *Config) (p *policy, err error) {
	switch {
	case c.Load == "" && c.StoreID == "":
		return nil, nil
	case c.Load == "":
		return &policy{storeID: c.StoreID}, nil
	}
	p, err = readPolicy(log, c.Load, validationfile.Options{AllowExternalFiles: c.AllowExternalFiles})
	switch {
	case err != nil:
		return nil, err
	case c.StoreID != "" && p.model == nil:
		return nil, fmt.Errorf("--store-id: %s is neither a model nor a store file of OpenFGA; remove the flag to load it into the default tenant", c.Load)
	case c.StoreID != "":
		p.storeID = c.StoreID
	case p.storeName != "":
		// Derive the ID from the name, so that every node and every restart uses the same OpenFGA store.
		p.storeID = authz.DeriveOpenFGAStoreID("load " + p.storeName)
	}
	return p, nil
}

// readPolicy reads and validates a schema, a validation file, or an OpenFGA model or store file. It logs the
// schema's warnings. Errors in the file's content include their line numbers.
func readPolicy(log *slog.Logger, file string, o validationfile.Options) (*policy, error) {
	data, err := system.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("--load: %w", err)
	}
	f, err := o.Parse(file, data)
	if err != nil {
		return nil, err
	}
	tuples, warnings, err := f.Check()
	if err != nil {
		return nil, err
	}
	for _, w := range warnings {
		log.Warn(w.Error())
	}
	if len(tuples) > store.MaxUpdates {
		return nil, fmt.Errorf("%s: %d tuples; at most %d can be loaded at the start: use \"pemba import\"", file, len(tuples), store.MaxUpdates)
	}
	return &policy{
		file:        file,
		digest:      sha256.Sum256(data),
		schema:      f.Schema.Text,
		constraints: f.Constraints(),
		tuples:      tuples,
		model:       f.Model,
		storeName:   f.StoreName,
	}, nil
}

// loadOpenFGAStore loads the policy into the OpenFGA store with the given ID, unless that store already has a
// model. p.model must be set.
func (p *policy) loadOpenFGAStore(ctx context.Context, service *authz.Service, by authz.Caller, id string) (loaded bool, err error) {
	model := authz.Model{Original: p.model, Schema: p.schema, Constraints: &p.constraints}
	return service.OpenFGAStores().Load(ctx, by, id, cmp.Or(p.storeName, "test"), model, p.tuples)
}

// createOpenFGAStore creates the policy's OpenFGA store unless it exists, and then loads the policy's model,
// if any. It does not touch a store that is being restored or migrated.
func (p *policy) createOpenFGAStore(ctx context.Context, service *authz.Service, by authz.Caller) (loaded bool, err error) {
	_, err = service.OpenFGAStores().CreateWithID(ctx, by, p.storeID, cmp.Or(p.storeName, p.storeID))
	loaded = err == nil
	if hasReason(err, apierr.TenantAlreadyExists) {
		err = requireOpenFGAStore(ctx, service, p.storeID)
	}
	switch {
	case hasReason(err, apierr.TenantRestoring):
		return false, nil
	case hasReason(err, apierr.TenantNotFound):
		return false, errors.New("a tenant with this name exists, and is not a store; choose another --store-id")
	case err != nil || p.model == nil:
		return loaded, err
	}
	return p.loadOpenFGAStore(ctx, service, by, p.storeID)
}

// requireOpenFGAStore returns an error unless the given tenant exists and is an OpenFGA store.
func requireOpenFGAStore(ctx context.Context, service *authz.Service, id string) error {
	found, err := service.OpenFGAStores().Open(ctx, id)
	if err != nil {
		return err
	}
	_, err = found.Describe(ctx)
	return err
}

// loadTenant loads the policy into the named tenant, unless that tenant already has a schema.
func (p *policy) loadTenant(ctx context.Context, service *authz.Service, by authz.Caller, name string) (loaded bool, err error) {
	tenant, err := service.Tenant(ctx, name)
	if err != nil {
		return false, err
	}
	return tenant.Load(ctx, by, p.schema, p.constraints, p.tuples)
}

func hasReason(err error, reason apierr.Reason) bool {
	e, ok := errors.AsType[*authz.Error](err)
	return ok && e.Reason == reason
}

// loadPolicy writes the policy to its OpenFGA store or to the default tenant, unless the target already has a
// schema. Only the first call has any effect.
func (s *Server) loadPolicy(ctx context.Context, service *authz.Service) error {
	p := s.policy
	if p == nil || p.isLoadStarted {
		return nil
	}
	p.isLoadStarted = true

	by := authz.Caller{Name: "pemba serve --load"}
	tenant := cmp.Or(p.storeID, authz.DefaultTenant)
	var loaded bool
	err := retryTransient(ctx, func() (err error) {
		if p.storeID != "" {
			loaded, err = p.createOpenFGAStore(ctx, service, by)
		} else {
			loaded, err = p.loadTenant(ctx, service, by, tenant)
		}
		return err
	})

	switch {
	case err != nil && p.file == "":
		return fmt.Errorf("create store %s: %w", tenant, err)
	case err != nil:
		return fmt.Errorf("load %s: %w", p.file, err)
	case p.file == "":
		s.log.Info("the store exists", "tenant", tenant, "created", loaded)
	case loaded:
		s.log.Info("loaded the schema and tuples", "file", p.file, "tuples", len(p.tuples), "tenant", tenant)
	case p.storeID != "":
		s.log.Warn("--load ignored the file, because its store already has a model; to load it, start with an empty data directory",
			"file", p.file, "tenant", tenant)
	default:
		s.log.Warn("--load ignored the file, because the default tenant already has a schema; "+
			"apply it with 'pemba import', or start with an empty data directory", "file", p.file)
	}
	return nil
}
