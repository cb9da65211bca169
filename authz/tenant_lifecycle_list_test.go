package authz

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

// sortedDirectory is a Directory of names, which counts the tenants that it describes.
type sortedDirectory struct {
	commitlog.Directory
	names     []string
	described *int
}

func (d sortedDirectory) find(limit int, matches func(string) bool) (tenants []commitlog.Tenant) {
	for _, name := range d.names {
		if matches(name) && len(tenants) < limit {
			tenants = append(tenants, commitlog.Tenant{TenantInfo: store.TenantInfo{Name: name}})
		}
	}
	*d.described += len(tenants)
	return tenants
}

func (d sortedDirectory) List(_ context.Context, after string, limit int) ([]commitlog.Tenant, error) {
	return d.find(limit, func(name string) bool { return name > after }), nil
}

func (d sortedDirectory) Describe(_ context.Context, names []string) ([]commitlog.Tenant, error) {
	return d.find(len(names), func(name string) bool { return slices.Contains(names, name) }), nil
}

func TestTenants_VisitsOnlyThoseThatTheCallerMayUse(t *testing.T) {
	names := []string{"_iam", "a", "a-1", "a1", "ab", "abc", "b", "z", "z9"}
	for i := range 2000 {
		names = append(names, fmt.Sprint("m", i))
	}
	slices.Sort(names)
	node := newWorld(t).cluster
	var described int
	s := New(node, nil, Options{Directory: sortedDirectory{commitlog.SharedLog(node), names, &described}})
	for _, patterns := range [][]string{
		{}, {"z", "b", "b", "none", "_iam"}, {"z*", "ab", "a*", "a", "ab*"}, {"a", "ab*", "m1999*", "_*"}, {"a-*", "a1", "y*"},
	} {
		privileges := &Privileges{Scopes: AllScopes, Tenants: patterns}
		want := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == "_iam" || !privileges.MayUse(name) })
		var got []string
		described = 0
		for after, more := "", true; more; {
			var page []TenantSummary
			var err error
			page, more, err = s.Tenants(WithPrivileges(t.Context(), privileges), after, 2)
			if err != nil {
				t.Fatal(err)
			}
			for _, tenant := range page {
				got = append(got, tenant.Name)
				after = tenant.Name
			}
		}
		if !slices.Equal(got, want) || described > 100 {
			t.Errorf("%v: got %v after visiting %d tenants, want %v after at most 100", patterns, got, described, want)
		}
	}
}
