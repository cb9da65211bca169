package authz

import (
	"cmp"
	"context"
	"iter"
	"strings"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A TenantSummary describes a tenant. The incarnation distinguishes it from deleted tenants
// with the same name.
type TenantSummary struct {
	store.TenantInfo
	// OpenFGAStoreName is the name of the OpenFGA store, or "" if the tenant is not one.
	OpenFGAStoreName string
	// Size estimates the memory that the tenant holds on this node, in bytes.
	Size int64
}

// CreateTenant creates an empty tenant and returns the token of its first view. It fails while a
// tenant with that name is being restored, so that an application cannot take the name by mistake.
func (s *Service) CreateTenant(ctx context.Context, by Caller, name string) (token string, err error) {
	return s.createTenant(ctx, by, name, nil)
}

// createTenant works like CreateTenant, and gives the tenant its first records.
func (s *Service) createTenant(ctx context.Context, by Caller, name string, records []store.RecordUpdate) (token string, err error) {
	tn, err := s.openNew(ctx, name)
	if err != nil {
		return "", err
	}

	if err := tn.log.catchUp(ctx); err != nil {
		return "", err
	}
	if _, isRestoring := tn.log.Store().Tenant(tenantname.Name(name).Restoring()); isRestoring {
		return "", tn.log.unknownTenant(tn.name)
	}

	c := store.Command{Kind: store.KindCreateTenant, Tenant: name, Actor: by.Name, Address: by.Address, Reason: by.Reason, Records: records}
	if _, exists := tn.log.Store().Tenant(name); exists {
		// Report the duplicate without proposing the command. A full cluster would reject the command with a
		// different error. That error would be fatal for a node that loads an OpenFGA store at startup.
		return "", outcomeError(store.Outcome{Code: store.CodeTenantExists}, &c)
	}

	out, err := tn.log.propose(ctx, c)
	if err != nil {
		return "", err
	}
	// The incarnation of a tenant is the revision that created it.
	return tn.log.tokenAt(out.Revision, out.Revision), nil
}

// DeleteTenant deletes a tenant with all its data, even if the tenant is being restored. It does not load the
// tenant, so it also works for a tenant that is corrupt or too large to load.
func (s *Service) DeleteTenant(ctx context.Context, by Caller, name string) error {
	if name == "" {
		return missingTenant()
	}
	resolved, err := resolveName(ctx, name)
	if err != nil {
		return err
	}

	names := []string{resolved.stored, tenantname.Name(resolved.stored).Restoring()}
	found, end, err := s.beginDeletion(ctx, names)
	if err != nil {
		return err
	}
	defer end()

	for _, tenant := range names {
		existing, exists := found[tenant]
		if !exists {
			continue
		}

		// The command may reach the log long after its caller has given up. It must not delete a later tenant of this name.
		_, err := s.own.propose(ctx, store.Command{
			Kind:        store.KindDeleteTenant,
			Tenant:      tenant,
			Incarnation: existing.Incarnation,
			Actor:       by.Name,
			Address:     by.Address,
			Reason:      by.Reason,
		})
		if !hasReason(err, apierr.TenantNotFound) {
			return err
		}
	}
	return unknownTenant(resolved.shown)
}

// beginDeletion catches up, and returns those of the named tenants that exist. It blocks other deletions of
// names[0] on this node until the returned function is called.
//
// Callers use the result to skip deletions that would have no effect. Tenant deletions are exempt from all
// quotas, so a client could otherwise fill the log with them.
func (s *Service) beginDeletion(ctx context.Context, names []string) (found map[string]commitlog.Tenant, end func(), err error) {
	end = func() {}
	if names[0] != noTenant { // unrelated callers share noTenant
		if end, err = s.deleting.Acquire(ctx, work.Tenant(names[0])); err != nil {
			return nil, nil, contextError(err)
		}
	}

	if err = s.own.catchUp(ctx); err == nil {
		found, err = s.describeTenants(ctx, names)
	}
	if err == nil && s.own.Store().IsDropped() {
		// The node is loading a snapshot, so tenants or their records may have been missing.
		err = notReady()
	}
	if err != nil {
		end()
		return nil, nil, err
	}
	return found, end, nil
}

// Load writes the tenant's first schema together with its constraints and tuples, in one revision. If the
// tenant already has a schema or is an OpenFGA store, Load changes nothing and returns false.
func (tn *Tenant) Load(ctx context.Context, by Caller, source string, constraints Constraints, tuples []tuple.Tuple) (loaded bool, err error) {
	change, err := newConstraintChange(Constraints{}, &constraints)
	if err != nil {
		return false, err
	}
	updates, err := tn.service.compiler.checkFirstTuples(ctx, source, change.next, tuples)
	if err != nil {
		return false, err
	}

	view, err := tn.latestView()
	if err != nil {
		return false, err
	}
	if _, _, written := view.Record(store.SchemaRecord); written || isOpenFGAStore(view) {
		return false, nil
	}

	records, err := tn.Schemas().records(ctx, view, by, source, change)
	if err != nil {
		return false, err
	}
	c := store.Command{
		Kind:        store.KindWrite,
		Tenant:      tn.name.stored,
		Incarnation: view.Incarnation(),
		Actor:       by.Name,
		Address:     by.Address,
		Reason:      by.Reason,
		Updates:     updates,
		Records:     records,
		// Without a value, this precondition requires that the record does not exist.
		Preconditions: []store.Precondition{{Kind: store.PreRecordEquals, Record: store.SchemaRecord}},
	}
	if err := requireWriter(view, &c, ""); err != nil {
		return false, err
	}

	out, err := tn.log.replicate(ctx, c)
	switch {
	case err != nil:
		return false, proposeError(err)
	case out.Code == store.CodeSchemaChanged:
		return false, &Error{Reason: apierr.ConcurrentChange, Message: "a sync has just registered in the tenant", Fix: "try again"}
	case out.Code == store.CodePrecondition:
		// Another node has loaded the tenant first.
		return false, nil
	case out.Code != store.OK:
		return false, outcomeError(out, &c)
	}
	return true, nil
}

// checkFirstTuples checks constraints and tuples against the schema in source, which has not been written
// yet. It returns the updates that write the tuples.
func (c *compiler) checkFirstTuples(ctx context.Context, source string, constraints Constraints, tuples []tuple.Tuple) ([]Update, error) {
	next := &nextSchema{compiler: c, source: source}
	defer next.release()
	if err := next.prove(ctx, constraints); err != nil {
		return nil, err
	}
	updates := updatesOf(nil, tuples, Touch)
	return updates, checkEach(ctx, c.scheduler, next.compiled.graph, updates, checkUpdate)
}

func missingTenant() *Error {
	return &Error{Reason: apierr.MissingField, Field: "tenant", Message: "tenant is missing", Fix: "set the name of the tenant"}
}

// Tenants returns one page of up to limit tenants, sorted by name, and reports whether there are more. The
// page starts after the given name. It omits reserved tenants, and tenants that the caller may not use.
// Tenants does not catch up with the leader first.
func (s *Service) Tenants(ctx context.Context, after string, limit int) (tenants []TenantSummary, more bool, err error) {
	if err := s.own.checkFresh(); err != nil {
		return nil, false, err
	}
	for t, err := range s.visibleTenants(ctx, after, limit+1) {
		switch {
		case err != nil:
			return nil, false, err
		case len(tenants) == limit:
			return tenants, true, nil
		}
		st, _ := parseOpenFGAStore(t.Name, t.StoreRecord)
		tenants = append(tenants, TenantSummary{t.TenantInfo, st.Name, cmp.Or(s.peek(t.Name).log.tenantSize(t.Name), t.Size)})
	}
	return tenants, false, nil
}

// maxListed limits the tenants that allTenants requests from the directory at once.
const maxListed = 10_000

// visibleTenants yields the tenants that the caller may use, sorted by name, starting after the given name.
// It omits reserved tenants, and skips inaccessible name ranges instead of scanning them. The last argument
// is a hint for how many tenants will be consumed.
func (s *Service) visibleTenants(ctx context.Context, after string, expected int) iter.Seq2[commitlog.Tenant, error] {
	return func(yield func(commitlog.Tenant, error) bool) {
		ranges := PrivilegesOf(ctx).tenantRanges()
		firsts, err := s.describeFirsts(ctx, ranges, after)
		if err != nil {
			yield(commitlog.Tenant{}, err)
			return
		}

		visit := func(t commitlog.Tenant) bool { return tenantname.Name(t.Name).IsReserved() || yield(t, nil) }
		for _, r := range ranges {
			if t, exists := firsts[r.first]; exists && !visit(t) {
				return
			}

			isPassed := after > r.first && !strings.HasPrefix(after, r.first)
			if !r.isPrefix || isPassed {
				continue
			}
			for t, err := range s.allTenants(ctx, max(after, r.first), expected) {
				if err != nil {
					yield(t, err)
					return
				}
				if !strings.HasPrefix(t.Name, r.first) {
					break
				}
				if !visit(t) {
					return
				}
			}
		}
	}
}

// describeFirsts looks up the first name in each range, and returns the tenants that exist. It considers only
// names that sort after the given one.
func (s *Service) describeFirsts(ctx context.Context, ranges []tenantRange, after string) (map[string]commitlog.Tenant, error) {
	var names []string
	for _, r := range ranges {
		if r.first > after {
			names = append(names, r.first)
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	firsts, err := s.describeTenants(ctx, names)
	if err == nil && s.own.Store().IsDropped() {
		// The node is loading a snapshot, so the result may lack the records that identify OpenFGA stores.
		return nil, notReady()
	}
	return firsts, err
}

// describeTenants looks up the named tenants, and returns the ones that exist, keyed by name.
func (s *Service) describeTenants(ctx context.Context, names []string) (map[string]commitlog.Tenant, error) {
	found, err := s.opts.Directory.Describe(ctx, names)
	if err != nil {
		return nil, nodeError(err)
	}
	tenants := make(map[string]commitlog.Tenant, len(found))
	for _, t := range found {
		tenants[t.Name] = t
	}
	return tenants, nil
}

// allTenants is like visibleTenants, but also yields reserved tenants and ignores the caller's privileges.
func (s *Service) allTenants(ctx context.Context, after string, expected int) iter.Seq2[commitlog.Tenant, error] {
	return func(yield func(commitlog.Tenant, error) bool) {
		// Each call of List may scan all tenants, so grow the page size exponentially.
		for n := expected; ; n = min(4*n, maxListed) {
			tenants, err := s.opts.Directory.List(ctx, after, n)
			if err != nil {
				yield(commitlog.Tenant{}, nodeError(err))
				return
			}

			for _, t := range tenants {
				after = t.Name
				if !yield(t, nil) {
					return
				}
			}
			if len(tenants) < n {
				return
			}
		}
	}
}

// IsLoaded reports whether a tenant exists and is in this node's memory. It does not check privileges.
func (s *Service) IsLoaded(tenant string) bool {
	_, exists := s.opts.Directory.Peek(tenant).Store().Tenant(tenant)
	return exists
}
