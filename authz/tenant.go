package authz

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Tenant describes a tenant. The incarnation distinguishes it from deleted tenants
// with the same name.
type Tenant struct {
	store.TenantInfo
	// StoreName is the name of the OpenFGA store, or "" if the tenant is not a store.
	StoreName string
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
	s, name, err = s.openNew(ctx, name)
	if err != nil {
		return "", err
	}
	if err := s.catchUp(ctx); err != nil {
		return "", err
	}
	if _, isRestoring := s.node.Store().Tenant(store.RestoringPrefix + name); isRestoring {
		return "", s.unknownTenant(name)
	}
	c := store.Command{Kind: store.KindCreateTenant, Tenant: name, Actor: by.Name, Address: by.Address, Reason: by.Reason, Records: records}
	if _, exists := s.node.Store().Tenant(name); exists {
		// A full cluster would refuse the command for another reason, and a node with a store to load could not start.
		return "", outcomeError(store.Outcome{Code: store.CodeTenantExists}, &c)
	}
	out, err := s.propose(ctx, c)
	if err != nil {
		return "", err
	}
	// The incarnation of a tenant is the revision that created it.
	return s.tokenAt(out.Revision, out.Revision), nil
}

// DeleteTenant deletes a tenant with all its data, even if the tenant is being restored. It does not load the
// tenant, so it also deletes one that is damaged or too large.
func (s *Service) DeleteTenant(ctx context.Context, by Caller, name string) error {
	if name == "" {
		return missingTenant()
	}
	name, err := s.tenantName(ctx, name)
	if err != nil {
		return err
	}
	stored := storedName(name)
	for _, tenant := range []string{stored, store.RestoringPrefix + stored} {
		_, err := s.propose(ctx, store.Command{Kind: store.KindDeleteTenant, Tenant: tenant, Actor: by.Name, Address: by.Address, Reason: by.Reason})
		if !hasReason(err, apierr.UnknownTenant) {
			return err
		}
	}
	return unknownTenant(name)
}

// noTenant is a reserved name that no tenant has. A request for a tenant that the caller may not use
// opens or deletes this name, so that it takes as long as a request for a tenant that does not exist.
const noTenant = "_none"

// storedName returns the name under which to look for a result of tenantName.
func storedName(name string) string {
	if strings.HasPrefix(name, hiddenPrefix) {
		return noTenant
	}
	return name
}

// LoadTenant writes the first schema of a tenant together with its tuples, in one
// revision. If the tenant already has a schema or is a store, it changes nothing and returns false.
func (s *Service) LoadTenant(ctx context.Context, by Caller, name, source string, tuples []tuple.Tuple) (loaded bool, err error) {
	s = s.open(ctx, name)
	name, err = s.tenantName(ctx, name)
	if err != nil {
		return false, err
	}
	updates, err := s.checkFirstTuples(ctx, source, tuples)
	if err != nil {
		return false, err
	}
	v, err := s.latestView(name)
	if err != nil {
		return false, err
	}
	if _, _, written := v.Record(store.SchemaRecord); written || isStore(v) {
		return false, nil
	}
	records, err := s.schemaRecords(ctx, v, by, source)
	if err != nil {
		return false, err
	}
	c := store.Command{
		Kind: store.KindWrite, Tenant: name, Incarnation: v.Incarnation(),
		Actor: by.Name, Address: by.Address, Reason: by.Reason, Updates: updates, Records: records,
		// Without a value, this precondition requires that the record does not exist.
		Preconditions: []store.Precondition{{Kind: store.PreRecordEquals, Record: store.SchemaRecord}},
	}
	if err := requireWriter(v, &c, ""); err != nil {
		return false, err
	}
	out, err := s.replicate(ctx, c)
	switch {
	case err != nil:
		return false, proposeError(err)
	case out.Code == store.CodeSchemaChanged:
		return false, &Error{Reason: apierr.SchemaBusy, Message: "a sync has just registered in the tenant", Fix: "try again"}
	case out.Code == store.CodePrecondition:
		// Another node has loaded the tenant first.
		return false, nil
	case out.Code != store.OK:
		return false, outcomeError(out, &c)
	}
	return true, nil
}

// checkFirstTuples checks tuples against a schema that has not been written yet, and returns the updates
// that write them.
func (s *Service) checkFirstTuples(ctx context.Context, source string, tuples []tuple.Tuple) ([]Update, error) {
	compiled, err := s.compileStandalone(ctx, source, schema.MaxSource)
	if err != nil {
		return nil, err
	}
	defer compiled.release()
	updates := updatesOf(nil, tuples, Touch)
	return updates, s.checkUpdates(ctx, compiled.graph, updates)
}

// propose proposes c and returns an error for every outcome except OK.
func (s *Service) propose(ctx context.Context, c store.Command) (store.Outcome, error) {
	out, err := s.replicate(ctx, c)
	if err != nil {
		return out, proposeError(err)
	}
	if out.Code != store.OK {
		return out, outcomeError(out, &c)
	}
	return out, nil
}

func missingTenant() *Error {
	return &Error{Reason: apierr.MissingField, Field: "tenant", Message: "tenant is missing", Fix: "set the name of the tenant"}
}

// newTenantName validates the name of a new tenant.
func (s *Service) newTenantName(ctx context.Context, name string) (string, error) {
	switch {
	case name == "":
		return "", missingTenant()
	case strings.HasPrefix(name, "_"):
		// tenantName refuses reserved names, except the one that this Service may use.
		return s.tenantName(ctx, name)
	case !store.ValidTenant(name):
		return "", &Error{Reason: apierr.InvalidField, Field: "tenant", Value: name,
			Message: "invalid tenant name", Fix: "use 1 to 64 letters, digits, '-', '_' and '.', a letter or digit first"}
	case !RightsOf(ctx).Reaches(name):
		// The error is the same whether or not the tenant exists.
		return "", &Error{Reason: apierr.TenantOutOfScope, Field: "tenant", Value: name,
			Message: fmt.Sprintf("the caller may not create a tenant %q", name), Fix: "use a name that \"pemba whoami\" shows, or another key"}
	}
	return name, nil
}

// Tenants returns up to limit tenants whose names sort after the given name, in that order, and reports
// whether there are more. It does not catch up first. It omits reserved tenants and those that the caller may
// not use.
func (s *Service) Tenants(ctx context.Context, after string, limit int) (tenants []Tenant, more bool, err error) {
	if err := s.checkFresh(); err != nil {
		return nil, false, err
	}
	for t, err := range s.visibleTenants(ctx, after, limit+1) {
		switch {
		case err != nil:
			return nil, false, err
		case len(tenants) == limit:
			return tenants, true, nil
		}
		st, _ := parseStore(t.Name, t.StoreRecord)
		tenants = append(tenants, Tenant{t.TenantInfo, st.Name, cmp.Or(s.peek(t.Name).tenantSize(t.Name), t.Size)})
	}
	return tenants, false, nil
}

// maxListed limits the tenants that allTenants requests from the directory at once.
const maxListed = 10_000

// visibleTenants yields the tenants whose names sort after the given name, in that order. It omits reserved
// tenants, and does not visit those that the caller may not use. expected is the number of tenants that the caller probably needs.
func (s *Service) visibleTenants(ctx context.Context, after string, expected int) iter.Seq2[commitlog.Tenant, error] {
	return func(yield func(commitlog.Tenant, error) bool) {
		ranges := RightsOf(ctx).tenantRanges()
		firsts, err := s.describeFirsts(ctx, ranges, after)
		if err != nil {
			yield(commitlog.Tenant{}, err)
			return
		}
		visit := func(t commitlog.Tenant) bool { return strings.HasPrefix(t.Name, "_") || yield(t, nil) }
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

// describeFirsts returns the tenants with which the ranges begin, as far as they exist and sort after the given name.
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
	tenants, err := s.opts.Directory.Describe(ctx, names)
	if err != nil {
		return nil, nodeError(err)
	}
	if s.node.Store().IsDropped() {
		// The node is loading a snapshot, so the records of the stores may have been missing.
		return nil, notReady()
	}
	firsts := map[string]commitlog.Tenant{}
	for _, t := range tenants {
		firsts[t.Name] = t
	}
	return firsts, nil
}

// allTenants works like visibleTenants, but omits no tenant.
func (s *Service) allTenants(ctx context.Context, after string, expected int) iter.Seq2[commitlog.Tenant, error] {
	return func(yield func(commitlog.Tenant, error) bool) {
		// A call of List may visit all tenants, so ask for more each time that the caller needs more.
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
