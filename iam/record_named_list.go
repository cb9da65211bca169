package iam

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/authz"
)

// listChildren returns one page of a resource's children of the given kind, sorted by name. T is their record
// type. The caller needs the given permission on the parent. A non-empty name selects only the child with
// that name. If the parent's ID is invalid, the error refers to the given request field.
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

	ids, err := children(ctx, l.view, parent, kind)
	if err != nil {
		return nil, "", err
	}
	ids, err = sortedByName(ctx, l.view, kind, ids, name)
	if err != nil {
		return nil, "", err
	}
	return loadPage[T](ctx, l, ids, func(id string) string { return namedRecord(Resource{kind, id}) })
}

// visiblePageByName returns one page of the resources with the given IDs, sorted by name. It omits resources
// on which the caller currently lacks the permission. If name is set, it also omits resources with a
// different name.
//
// The page token holds a position in the list before permissions are checked, so no entry is skipped or
// repeated if the caller's access changes between pages.
func visiblePageByName[T any](ctx context.Context, l *listing, permission, kind string, ids []string, name string) (page []*T, next string, err error) {
	ids, err = sortedByName(ctx, l.view, kind, ids, name)
	if err != nil {
		return nil, "", err
	}

	var visible []string
	for i := l.offset; i < len(ids); i++ {
		if len(visible) == l.size {
			next = l.pageToken(i)
			break
		}
		ok, err := l.caller.allows(ctx, l.current, permission, Resource{kind, ids[i]})
		if err != nil {
			return nil, "", err
		}
		if ok {
			visible = append(visible, ids[i])
		}
	}
	page, err = loadAll[T](ctx, l.view, visible, func(id string) string { return namedRecord(Resource{kind, id}) })
	return page, next, err
}

// sortedByName sorts resource IDs by name and then by ID, and drops the IDs of missing resources. A non-empty
// name selects only the resources with that name. Only the names are kept in memory, because the full records
// could be as large as the store.
func sortedByName(ctx context.Context, v *authz.ReservedView, kind string, ids []string, name string) ([]string, error) {
	names := map[string]string{}
	for _, id := range ids {
		if err := authz.Yield(ctx); err != nil {
			return nil, err
		}
		record, exists := v.Record(namedRecord(Resource{kind, id}))
		stored, err := nameIn(record)
		if err != nil {
			return nil, err
		}
		if exists && (name == "" || stored == name) {
			names[id] = stored
		}
	}
	return slices.SortedFunc(maps.Keys(names), func(a, b string) int { return cmp.Or(cmp.Compare(names[a], names[b]), cmp.Compare(a, b)) }), nil
}

// loadAll decodes the records with the given IDs, using keyOf to map each ID to its record key. It skips
// missing records. These occur during a multi-command deletion, which removes a record before the tuples that
// list it.
func loadAll[T any](ctx context.Context, v *authz.ReservedView, ids []string, keyOf func(id string) string) ([]*T, error) {
	var all []*T
	for _, id := range ids {
		if err := authz.Yield(ctx); err != nil {
			return nil, err
		}
		record := new(T)
		found, err := load(v, keyOf(id), record)
		if err != nil {
			return nil, err
		}
		if found {
			all = append(all, record)
		}
	}
	return all, nil
}

// loadPage returns one page of the records with the given IDs, and the token of the next page. See loadAll.
func loadPage[T any](ctx context.Context, l *listing, ids []string, keyOf func(id string) string) ([]*T, string, error) {
	from, to, next := l.pageBounds(len(ids))
	page, err := loadAll[T](ctx, l.view, ids[from:to], keyOf)
	return page, next, err
}
