package server

import (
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
}

// readPolicy reads and checks a validation file. It logs the schema's warnings. Errors in the file's
// content include their line numbers.
func readPolicy(log *slog.Logger, file string) (*policy, error) {
	data, err := system.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("--load: %w", err)
	}
	f, err := validationfile.Parse(file, data)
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
	return &policy{file: file, schema: f.Schema.Text, tuples: tuples}, nil
}

// loadPolicy writes the policy if the default tenant has no schema yet. Later calls do nothing.
func (s *Server) loadPolicy(ctx context.Context, service *authz.Service) error {
	p := s.policy
	if p == nil {
		return nil
	}
	s.policy = nil
	var loaded bool
	err := retryTransient(ctx, func() (err error) {
		loaded, err = service.LoadTenant(ctx, authz.Caller{Name: "pemba serve --load"}, authz.DefaultTenant, p.schema, p.tuples)
		return err
	})
	switch {
	case err != nil:
		return fmt.Errorf("load %s: %w", p.file, err)
	case loaded:
		s.log.Info("loaded the schema and tuples", "file", p.file, "tuples", len(p.tuples))
	default:
		s.log.Info("did not load the file, because the default tenant already has a schema; \"pemba import\" replaces it", "file", p.file)
	}
	return nil
}
