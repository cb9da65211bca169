package authz

import (
	"fmt"
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// maxSelectedIDs limits each list of IDs in a Selection.
const maxSelectedIDs = 1_000

// A Selection narrows a read's filter to several objects, subjects or relations. A tuple is selected if it
// matches the filter and some element of each nonempty list.
type Selection struct {
	// IDs selects objects by ID. If it is set, the filter must have a Type, and must not have an ID or an
	// IDPrefix.
	IDs []string
	// SubjectIDs selects subjects by ID. If it is set, the filter must have a SubjectType, and must not have
	// a SubjectID.
	SubjectIDs []string
	// Relations selects relations by name. If it is set, the filter must have a Type, and must not have a
	// Relation.
	Relations []string
}

// normalized returns a copy of s whose lists are sorted and have no duplicates.
func (s Selection) normalized() Selection {
	set := func(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }
	return Selection{IDs: set(s.IDs), SubjectIDs: set(s.SubjectIDs), Relations: set(s.Relations)}
}

// addTo adds s to the digest of a request.
func (s Selection) addTo(d digest) {
	for _, list := range [][]string{s.IDs, s.SubjectIDs, s.Relations} {
		d.add(fmt.Sprint(len(list)))
		d.add(list...)
	}
}

// check reports an error unless s is a valid refinement of the filter f. The filter must already have been
// validated, and g must be v's schema.
func (s Selection) check(v store.View, g *graph.Graph, f tuple.Filter) *Error {
	isValidSubject := func(id string) bool { return id == tuple.Wildcard || tuple.ValidID(id) }
	for _, list := range []struct {
		field    string
		elements []string
		limit    int
		isValid  func(string) bool
		// fits is true if f is compatible with the list.
		fits bool
		rule string
	}{
		{"filter.ids", s.IDs, maxSelectedIDs, tuple.ValidID, f.Type != "" && f.ID == "" && f.IDPrefix == "", "set type, and neither id nor id_prefix"},
		{"filter.subject.ids", s.SubjectIDs, maxSelectedIDs, isValidSubject, f.SubjectType != "" && f.SubjectID == "", "set subject.type, and not subject.id"},
		{"filter.relations", s.Relations, MaxFilters, tuple.ValidName, f.Type != "" && f.Relation == "", "set type, and not relation"},
	} {
		if len(list.elements) > list.limit {
			return &Error{
				Reason:  apierr.RequestTooLarge,
				Detail:  apierr.LimitItemCount,
				Limit:   int64(list.limit),
				Field:   list.field,
				Message: fmt.Sprintf("%s has %d elements", list.field, len(list.elements)),
				Fix:     fmt.Sprintf("the limit is %d", list.limit),
			}
		}
		if len(list.elements) > 0 && !list.fits {
			return &Error{Reason: apierr.InvalidField, Field: list.field, Message: list.field + " does not fit the rest of the filter", Fix: list.rule}
		}
		for _, element := range list.elements {
			if !list.isValid(element) {
				return fieldError(&tuple.FieldError{Field: list.field, Value: element, Hint: "no tuple can contain it"})
			}
		}
	}

	for _, relation := range s.Relations {
		f.Relation = relation
		if err := checkReadFilter(v, g, f); err != nil {
			return err
		}
	}
	return nil
}

// matches reports whether s selects t. s must be normalized.
func (s Selection) matches(t *tuple.Tuple) bool {
	has := func(list []string, value string) bool {
		_, found := slices.BinarySearch(list, value)
		return found || len(list) == 0
	}
	return has(s.IDs, t.Object.ID) && has(s.SubjectIDs, t.Subject.ID) && has(s.Relations, t.Relation)
}

// scans expands the filter f and the normalized selection s into the plain filters to scan the store with.
// The filters are disjoint, and never read the same tuple set twice. They may select more tuples than s does,
// so the caller must also apply s.matches.
func (s Selection) scans(f tuple.Filter) iter.Seq[tuple.Filter] {
	ids := []string{f.ID}
	subjects := []string{f.SubjectID}
	relations := []string{f.Relation}
	namesObject := f.Type != "" && f.ID != ""
	switch {
	case len(s.IDs) > 0:
		ids = s.IDs
	case len(s.SubjectIDs) > 0 && !namesObject:
		subjects = s.SubjectIDs
	}

	// If the filter has an ID to look up, scan each relation separately. Without an ID, every scan reads the
	// whole tenant, so one scan is better.
	usesIndex := (f.Type != "" && ids[0] != "") || (f.SubjectType != "" && subjects[0] != "")
	if usesIndex && len(s.Relations) > 0 {
		relations = s.Relations
	}

	return func(yield func(tuple.Filter) bool) {
		scan := f
		for _, scan.ID = range ids {
			for _, scan.SubjectID = range subjects {
				for _, scan.Relation = range relations {
					if !yield(scan) {
						return
					}
				}
			}
		}
	}
}

// scan is like store.View.Scan, but yields only the tuples that match both f and s. s must be normalized. It
// may scan the store several times, and calls pause in between.
func (s Selection) scan(v store.View, f tuple.Filter, after *tuple.Key, pause func() error, yield func(tuple.Tuple) bool) error {
	for part := range s.scans(f) {
		if after != nil && !part.Matches(tuple.Tuple{Object: after.Object, Relation: after.Relation, Subject: after.Subject}) {
			continue
		}

		wantsMore := true
		err := v.Scan(part, after, pause, func(t tuple.Tuple) bool {
			wantsMore = !s.matches(&t) || yield(t)
			return wantsMore
		})
		if err != nil || !wantsMore {
			return err
		}

		after = nil
		if err := pause(); err != nil {
			return err
		}
	}

	if after != nil {
		return store.ErrNoPosition
	}
	return nil
}
