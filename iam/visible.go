package iam

import "context"

// get decodes the record of the resource r, stored under key, into out. The caller needs permission
// to get the resource. The argument field names the request field that holds the ID, for errors.
func (s *Service) get(ctx context.Context, call *Call, field string, r Resource, key string, out any) error {
	if err := checkID(field, r.ID); err != nil {
		return err
	}
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return err
	}
	if err := s.authorizeAction(ctx, v, caller, r, "get"); err != nil {
		return err
	}
	if found, err := load(v, key, out); err != nil || !found {
		return orNotFound(err, r)
	}
	return nil
}

// visiblePage returns one page of the entries on which the caller currently has a permission, and the
// token of the next page. The token holds a position in the unfiltered list, so no entry is
// skipped or repeated if the caller's access changes between pages.
func visiblePage(ctx context.Context, l *listing, permission string, all []NamedResource) ([]NamedResource, string, error) {
	var out []NamedResource
	for i := min(l.offset, len(all)); i < len(all); i++ {
		if len(out) == l.size {
			return out, l.pageToken(i), nil
		}
		ok, err := l.caller.allows(ctx, l.current, permission, all[i].Resource)
		if err != nil {
			return nil, "", err
		}
		if ok {
			out = append(out, all[i])
		}
	}
	return out, "", nil
}
