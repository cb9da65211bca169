package authz

import (
	"context"
	"strings"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

// open returns the service for the log of a request's tenant. Every method that takes a tenant begins with it.
// It loads nothing for a caller who may not use the tenant. If it fails, the result's tenantName returns the
// error, so that the request reports and logs it like any other.
func (s *Service) open(ctx context.Context, tenant string) *Service {
	return s.openWith(ctx, tenant, commitlog.Directory.Open)
}

// follow works like open, for a stream that lasts until ctx ends.
func (s *Service) follow(ctx context.Context, tenant string) *Service {
	return s.openWith(ctx, tenant, commitlog.Directory.Follow)
}

// openNew works like open for a tenant that the request may create. It also returns the tenant's name.
func (s *Service) openNew(ctx context.Context, tenant string) (*Service, string, error) {
	name, err := s.newTenantName(ctx, tenant)
	if err != nil {
		return nil, "", err
	}
	s = s.findLog(ctx, name, commitlog.Directory.Open)
	return s, name, s.openErr
}

// An opener is Directory.Open or Directory.Follow.
type opener func(d commitlog.Directory, ctx context.Context, tenant string) (commitlog.Log, error)

func (s *Service) openWith(ctx context.Context, tenant string, open opener) *Service {
	if s.isReader {
		// A Reader has only one tenant.
		return s
	}
	name, err := s.tenantName(ctx, tenant)
	if err != nil {
		// The request gets this error when it calls tenantName itself.
		return s
	}
	return s.findLog(ctx, name, open)
}

// findLog returns the service for the log of a tenant. name is a result of tenantName, so the caller's
// rights have been checked.
func (s *Service) findLog(ctx context.Context, name string, open opener) *Service {
	name = strings.TrimPrefix(storedName(name), store.RestoringPrefix)
	if name == s.opened {
		return s
	}
	log, err := open(s.opts.Directory, ctx, name)
	if err != nil {
		failed := *s.peek(store.SystemTenant)
		failed.openErr = nodeError(err)
		return &failed
	}
	return s.withLog(log, name)
}

// peek returns the service for the log of a tenant, without loading it. See Directory.Peek.
func (s *Service) peek(name string) *Service {
	return s.withLog(s.opts.Directory.Peek(strings.TrimPrefix(name, store.RestoringPrefix)), "")
}

func (s *Service) withLog(log commitlog.Log, opened string) *Service {
	if log == s.node {
		return s
	}
	found := &Service{core: s.core, node: log, opened: opened, reservedName: s.reservedName, retries: s.retries}
	if opened != "" {
		found.openedIn = historyOf(log)
	}
	return found
}

// IsLoaded reports whether a tenant exists and is in this node's memory. It does not check rights.
func (s *Service) IsLoaded(tenant string) bool {
	_, exists := s.opts.Directory.Peek(tenant).Store().Tenant(tenant)
	return exists
}
