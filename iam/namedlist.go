package iam

import (
	"cmp"
	"context"
	"slices"

	"github.com/pemba-authz/pemba/authz"
)

// listChildren answers a request for the children of parent that have the given kind, if the caller has the permission
// on parent. field names the parent's ID in errors. The other arguments and the results are those of pageByName.
func listChildren[T any](ctx context.Context, s *Service, call *Call, p Page, field string, parent Resource, permission, kind, name string) (
	[]*T, string, error,
) {
	if err := checkID(field, parent.ID); err != nil {
		return nil, "", err
	}
	l, err := s.list(ctx, call, p, kind+" "+parent.ID+" "+name)
	if err != nil {
		return nil, "", err
	}
	if err := l.requirePermission(ctx, permission, parent); err != nil {
		return nil, "", err
	}
	return pageByName[T](ctx, l, parent, kind, name)
}

// pageByName returns one page of the children of parent that have the given kind, sorted by name, and the token of
// the next page. If name is set, it selects the child with that name. T is the type of the children's records.
func pageByName[T any](ctx context.Context, l *listing, parent Resource, kind, name string) ([]*T, string, error) {
	ids, err := children(ctx, l.view, parent, kind)
	if err != nil {
		return nil, "", err
	}
	all, err := sortedByName(ctx, l.view, kind, ids, name)
	if err != nil {
		return nil, "", err
	}
	from, to, next := l.pageBounds(len(all))
	page, err := loadAll[T](l.view, all[from:to])
	return page, next, err
}

// visiblePageByName works like pageByName for the resources with the given IDs, but omits those on which the caller
// lacks a permission.
func visiblePageByName[T any](ctx context.Context, l *listing, permission, kind string, ids []string, name string) ([]*T, string, error) {
	all, err := sortedByName(ctx, l.view, kind, ids, name)
	if err != nil {
		return nil, "", err
	}
	visible, next, err := visiblePage(ctx, l, permission, all)
	if err != nil {
		return nil, "", err
	}
	page, err := loadAll[T](l.view, visible)
	return page, next, err
}

// sortedByName returns the resources with the given IDs that exist, sorted by name and then by ID. If name is set, it
// omits those with another name. It keeps only the names, because all records together can be as large as the store.
func sortedByName(ctx context.Context, v *authz.ReservedView, kind string, ids []string, name string) ([]NamedResource, error) {
	var all []NamedResource
	for _, id := range ids {
		if err := authz.Yield(ctx); err != nil {
			return nil, err
		}
		r := Resource{kind, id}
		record, exists := v.Record(namedRecord(r))
		stored, err := nameIn(record)
		if err != nil {
			return nil, err
		}
		if exists && (name == "" || stored == name) {
			all = append(all, NamedResource{r, stored})
		}
	}
	slices.SortFunc(all, func(a, b NamedResource) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return all, nil
}

// loadAll decodes the records of resources that exist at v.
func loadAll[T any](v *authz.ReservedView, resources []NamedResource) ([]*T, error) {
	var out []*T
	for _, r := range resources {
		record := new(T)
		if _, err := load(v, namedRecord(r.Resource), record); err != nil {
			return nil, err
		}
		out = append(out, record)
	}
	return out, nil
}
