package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/validationfile"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A policy holds the validated schema and tuples of the file that Config.Load names.
type policy struct {
	file   string
	schema string
	tuples []tuple.Tuple

	// model is set if the schema was converted from an OpenFGA model.
	model []byte
	// storeName is set if the file is an OpenFGA store file.
	storeName string

	// isLoadStarted is set by the first call of Server.loadPolicy.
	isLoadStarted bool
}

// readPolicy reads and checks a file of any kind that has a schema. It logs the schema's warnings. Errors in the file's
// content include their line numbers.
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
	return &policy{file: file, schema: f.Schema.Text, tuples: tuples, model: f.Model, storeName: f.StoreName}, nil
}

// loadStore makes the policy, which must have a model, the content of a store that has no model yet.
func (p *policy) loadStore(ctx context.Context, service *authz.Service, by authz.Caller, id string) (loaded bool, err error) {
	return service.LoadStore(ctx, by, id, cmp.Or(p.storeName, "test"), authz.Model{Original: p.model, Schema: p.schema}, p.tuples)
}

// loadPolicy writes the policy if the default tenant has no schema yet. A store file becomes a store
// instead. Later calls do nothing.
func (s *Server) loadPolicy(ctx context.Context, service *authz.Service) error {
	p := s.policy
	if p == nil || p.isLoadStarted {
		return nil
	}
	p.isLoadStarted = true
	by := authz.Caller{Name: "pemba serve --load"}
	tenant := authz.DefaultTenant
	if p.storeName != "" {
		// All nodes, and each restart, derive the same ID, so there is only one such store.
		tenant = authz.DeriveStoreID("load " + p.storeName)
	}
	var loaded bool
	err := retryTransient(ctx, func() (err error) {
		if p.storeName != "" {
			loaded, err = p.loadStore(ctx, service, by, tenant)
		} else {
			loaded, err = service.LoadTenant(ctx, by, tenant, p.schema, p.tuples)
		}
		return err
	})
	switch {
	case err != nil:
		return fmt.Errorf("load %s: %w", p.file, err)
	case loaded:
		s.log.Info("loaded the schema and tuples", "file", p.file, "tuples", len(p.tuples), "tenant", tenant)
	case p.storeName != "":
		s.log.Info("did not load the file, because its store already has a model", "file", p.file, "tenant", tenant)
	default:
		s.log.Info(`did not load the file, because the default tenant already has a schema; "pemba schema write" replaces it, and writes no tuples`, "file", p.file)
	}
	return nil
}
