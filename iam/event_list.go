package iam

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// EventQuery selects events from the audit trail.
type EventQuery struct {
	// On selects the events of a resource and of everything below it. The zero value selects the events of
	// the caller's organizations.
	On Resource
	// Since and Until restrict events to the time range [Since, Until). A zero time means no limit.
	Since, Until time.Time
	// SubjectID, if not empty, selects the events whose caller or impersonator has this ID.
	SubjectID   string
	NewestFirst bool
	Page        Page
}

// EventPage is a page of events.
type EventPage struct {
	// Events may be empty even if more pages follow.
	Events []*RecordedEvent
	// Next is the token of the next page. It is empty on the last page.
	Next string
	// Missing lists the cluster members whose logs of rejected calls could not be read for this page.
	Missing []string
}

// RecordedEvent is an event together with its audit trail record. Details that the reader may not see are
// omitted.
type RecordedEvent struct {
	Event
	Record *audit.Record

	// PathNames holds the names of the resources in Path. The first is the name at the time of
	// the event, and the others are current names. An unknown name is empty.
	PathNames         []string
	SubjectNames      Names
	ImpersonatorNames Names

	Bindings []BindingAtDelta
	Members  []MemberDelta
	// Deleted lists the resources that were deleted together with the event's resource.
	Deleted []Resource
}

// Names holds the current names of a subject and its federation. An event shows them only if the subject
// belongs to the event's organization.
type Names struct {
	Name           string
	FederationID   string
	FederationName string
}

// BindingAtDelta is a change of a binding.
type BindingAtDelta struct {
	Remove bool
	BindingAt
}

// Events returns a page of the audit trail. An event is included only if the caller has the permission
// audit-trails.events.list on its resource. For a deleted resource, the permission is checked on the nearest
// ancestor that still exists.
func (s *Service) Events(ctx context.Context, call *Call, q EventQuery) (*EventPage, error) {
	if q.Page.Size < 0 || q.Page.Size > MaxPage {
		return nil, badPageSize(q.Page.Size)
	}
	if err := cmp.Or(checkEventTime("start_time", q.Since), checkEventTime("end_time", q.Until)); err != nil {
		return nil, err
	}
	// Check only the form of the kind. A kind that was removed from the catalog may still have events.
	if q.On != (Resource{}) && !strings.Contains(q.On.Kind, ".") {
		return nil, unknownKind(q.On.Kind)
	}

	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	r := eventReader{ctx: ctx, view: v, caller: caller, resource: q.On, subjectID: q.SubjectID, visible: map[Resource]bool{}}
	if err := s.prepareEventReader(&r); err != nil {
		return nil, err
	}

	readers := slices.Clip(r.organizations)
	if len(readers) == 0 {
		return &EventPage{}, nil
	}
	if slices.Contains(readers, r.firstOrganization.ID) {
		readers = append(readers, operatorsReader)
	}

	page, err := s.tenant.Audit(ctx, audit.Query{
		Since:         q.Since,
		Until:         q.Until,
		From:          q.Page.Token,
		NewestFirst:   q.NewestFirst,
		Limit:         cmp.Or(int(q.Page.Size), DefaultPage),
		Organizations: readers,
		Match:         r.selects,
	})
	if err := cmp.Or(r.err, atField("page_token", err)); err != nil {
		return nil, err
	}
	return r.page(page)
}

// checkEventTime rejects times that the audit trail cannot encode. The zero time is valid.
func checkEventTime(field string, t time.Time) error {
	if t.IsZero() || (t.Year() >= 1970 && t.Year() <= 2261) {
		return nil
	}
	return invalid(field, t.Format(time.RFC3339), "the time is out of range", "use a time between 1970 and 2261, or none")
}

// prepareEventReader sets r.firstOrganization, r.isOperator and r.organizations. If the query names an existing
// resource, it also checks that the caller may list that resource's events.
func (s *Service) prepareEventReader(r *eventReader) error {
	first, err := firstOrganization(r.view)
	if err != nil {
		return err
	}
	r.firstOrganization = first
	r.isOperator, err = r.caller.allows(r.ctx, r.view, OrganizationOwner, first)
	if err != nil {
		return err
	}
	if r.resource != (Resource{}) && resourceExists(r.view, r.resource) {
		if err := r.caller.requirePermission(r.ctx, r.view, listEvents, r.resource); err != nil {
			return err
		}
		organization, _, err := organizationAbove(r.view, r.resource)
		r.organizations = []string{organization.ID}
		return err
	}
	r.organizations, err = organizationsOfSubject(r.view, r.caller.Subject)
	if r.isOperator && !slices.Contains(r.organizations, first.ID) {
		r.organizations = append(r.organizations, first.ID)
	}
	return err
}

// eventReader reads a page of events for a caller.
type eventReader struct {
	ctx    context.Context
	view   *authz.ReservedView
	caller *Principal
	// resource is EventQuery.On, which is zero if the query selects all resources.
	resource Resource
	// firstOrganization is the organization to which events without a path belong.
	firstOrganization Resource
	// isOperator is true if the caller may see personal events.
	isOperator bool
	// organizations has the IDs of the organizations whose events are searched.
	organizations []string

	subjectID string

	// visible caches the results of canSee.
	visible map[Resource]bool
	// err is the first error encountered by the selects method, which cannot return errors itself.
	err error
}

// selects reports whether a record's event matches the query and is visible to the caller.
func (r *eventReader) selects(record *audit.Record) bool {
	if record.Kind == audit.Gap {
		return true
	}
	e, err := r.eventIn(record)
	if err != nil || e == nil {
		r.err = cmp.Or(r.err, err)
		return false
	}
	if r.resource != (Resource{}) && !slices.Contains(e.Path, r.resource) && !isDeletion(record, r.resource) {
		return false
	}
	if r.subjectID != "" && r.subjectID != e.Subject.ID && r.subjectID != e.Impersonator.ID {
		return false
	}
	ok, err := r.canSeePath(e.Path)
	r.err = cmp.Or(r.err, err)
	return ok
}

// eventIn decodes the event in an audit record. It returns nil if the record has no event or the event is
// hidden from the caller.
//
// The result always has a path. An event that several organizations share gets the path of one of them,
// chosen by narrowToOrganization. Any other event without a path is assigned to the first organization.
func (r *eventReader) eventIn(record *audit.Record) (*Event, error) {
	if len(record.Event) == 0 {
		return nil, nil
	}
	var e Event
	if err := json.Unmarshal(record.Event, &e); err != nil {
		return nil, internalError("read the event "+record.ID, err)
	}
	if e.Personal && !r.isOperator {
		return nil, nil
	}
	if len(e.Organizations) > 0 {
		return r.narrowToOrganization(&e)
	}
	if len(e.NewPath) > 0 {
		return r.narrowToFolder(&e)
	}
	if len(e.Path) == 0 {
		e.Path = []Resource{r.firstOrganization}
	}
	return &e, nil
}

// narrowToFolder hides one of the two paths in the event for a moved resource. It keeps the old path if that
// path matches the query and is visible to the caller. Otherwise it keeps the new path.
func (r *eventReader) narrowToFolder(e *Event) (*Event, error) {
	seesOld, err := r.canSeePath(e.Path)
	if !seesOld || (r.resource != (Resource{}) && !slices.Contains(e.Path, r.resource)) {
		e.Path = e.NewPath
	}
	e.NewPath = nil
	return e, err
}

// narrowToOrganization rewrites an event shared by several organizations so that it names only one. It picks
// an organization that matches the query and is visible to the caller, and returns nil if there is none.
func (r *eventReader) narrowToOrganization(e *Event) (*Event, error) {
	for _, id := range e.Organizations {
		organization := Resource{OrganizationKind, id}
		if !slices.Contains(r.organizations, id) || (r.resource != (Resource{}) && r.resource != organization) {
			continue
		}
		ok, err := r.canSee(organization)
		if err != nil {
			return nil, err
		}
		if ok {
			record, _ := r.view.Record(organizationKey(id))
			e.Path = []Resource{organization}
			e.Organizations = nil
			e.Name, err = nameIn(record)
			return e, err
		}
	}
	return nil, nil
}

// isDeletion reports whether the recorded command deleted the resource r.
func isDeletion(record *audit.Record, r Resource) bool {
	parent := r.object().String() + "#" + parentRelation + "@"
	return slices.ContainsFunc(record.Deleted, func(t string) bool { return strings.HasPrefix(t, parent) })
}

// scopeOf returns the resource whose permissions decide who may see an event. It is the first resource in the
// event's path that still exists and still has the same ancestors. Comparing the ancestors guards against a
// deleted resource's ID being registered again elsewhere.
func scopeOf(v *authz.ReservedView, path []Resource) (Resource, bool, error) {
	for i, r := range path {
		if r.Kind == OrganizationKind {
			if resourceExists(v, r) {
				return r, true, nil
			}
			continue
		}
		currentPath, err := pathOf(v, r)
		if err != nil {
			return Resource{}, false, err
		}
		if len(currentPath) > 1 && slices.Equal(currentPath, path[i:]) {
			return r, true, nil
		}
	}
	return Resource{}, false, nil
}

// canSeePath reports whether the caller may read the events that have the given path.
func (r *eventReader) canSeePath(path []Resource) (bool, error) {
	resource, ok, err := scopeOf(r.view, path)
	if err != nil || !ok {
		return false, err
	}
	return r.canSee(resource)
}

// canSee reports whether a resource exists and the caller may read its events.
func (r *eventReader) canSee(resource Resource) (bool, error) {
	ok, known := r.visible[resource]
	if known {
		return ok, nil
	}
	if !resourceExists(r.view, resource) {
		r.visible[resource] = false
		return false, nil
	}
	ok, err := r.caller.allows(r.ctx, r.view, listEvents, resource)
	r.visible[resource] = ok
	return ok, err
}

// page converts a page of audit records into a page of events.
func (r *eventReader) page(trail *audit.Page) (*EventPage, error) {
	page := &EventPage{Missing: trail.Missing}
	if !trail.End {
		page.Next = trail.Next
	}
	for i := range trail.Records {
		e, err := r.read(&trail.Records[i])
		if err != nil {
			return nil, err
		}
		page.Events = append(page.Events, e)
	}
	return page, nil
}

// read converts an audit record into an event. It looks up display names, and derives the changes from the
// record's tuples.
func (r *eventReader) read(record *audit.Record) (*RecordedEvent, error) {
	if record.Kind == audit.Gap {
		return &RecordedEvent{Record: record, Event: Event{Kind: gapEvent}}, nil
	}

	e, err := r.eventIn(record)
	if err != nil {
		return nil, err
	}

	out := &RecordedEvent{Record: record, Event: *e}
	for i, resource := range e.Path {
		name := e.Name
		if i > 0 {
			value, _ := r.view.Record(namedRecord(resource))
			if name, err = nameIn(value); err != nil {
				return nil, err
			}
		}
		out.PathNames = append(out.PathNames, name)
	}

	var organization Resource
	if i := slices.IndexFunc(e.Path, func(p Resource) bool { return p.Kind == OrganizationKind }); i >= 0 {
		organization = e.Path[i]
	}
	if out.SubjectNames, err = subjectNames(r.view, e.Subject, organization); err != nil {
		return nil, err
	}
	if out.ImpersonatorNames, err = subjectNames(r.view, e.Impersonator, organization); err != nil {
		return nil, err
	}
	return out, r.addChanges(out)
}

// subjectNames returns the names of a subject, or empty names if it does not belong to the given
// organization.
func subjectNames(v *authz.ReservedView, who Subject, organization Resource) (out Names, err error) {
	if who.Type == ServiceAccount {
		path, err := pathOf(v, Resource{ServiceAccountKind, who.ID})
		if err != nil || path[len(path)-1] != organization {
			return out, err
		}
		value, _ := v.Record(accountKey(who.ID))
		out.Name, err = nameIn(value)
		return out, err
	}
	var u User
	if _, err := load(v, userKey(who.ID), &u); err != nil || !slices.Contains(u.Organizations, organization.ID) {
		return out, err
	}
	out.Name = u.Name()
	out.FederationID = u.FederationID
	if u.FederationID == "" {
		return out, nil
	}
	value, _ := v.Record(federationKey(u.FederationID))
	out.FederationName, err = nameIn(value)
	return out, err
}

// addChanges fills in e.Bindings, e.Members and e.Deleted from the tuples that the command wrote and deleted.
// Deleting and rewriting a tuple counts as a write if the expiry changed, and is ignored otherwise. Deleting
// an expired binding is also ignored.
func (r *eventReader) addChanges(e *RecordedEvent) error {
	var written []tuple.Tuple
	added := map[tuple.Key]tuple.Tuple{}
	for _, text := range e.Record.Written {
		t, err := tuple.ParseTuple(text)
		if err != nil {
			return internalError("read the event "+e.Record.ID, err)
		}
		written = append(written, t)
		added[t.Key()] = t
	}

	for _, text := range e.Record.Deleted {
		t, err := tuple.ParseTuple(text)
		if err != nil {
			return internalError("read the event "+e.Record.ID, err)
		}

		replacement, isReplaced := added[t.Key()]
		if replacement == t {
			delete(added, t.Key())
		}
		if isReplaced || t.ExpireTime.HasPassed(e.Record.Time) {
			continue
		}
		if err := r.addChange(e, t, true); err != nil {
			return err
		}
	}

	for _, t := range written {
		if _, isChange := added[t.Key()]; !isChange {
			continue
		}
		if err := r.addChange(e, t, false); err != nil {
			return err
		}
	}
	return nil
}

// addChange adds a written or removed tuple to e. The tuple may be a binding or membership on some other
// resource than the event's. In that case it is added only if the caller may see that resource's events too.
func (r *eventReader) addChange(e *RecordedEvent, t tuple.Tuple, removed bool) error {
	resource := resourceOf(t.Object.ID)
	switch {
	case t.Object.Type == groupType:
		resource = Resource{GroupKind, t.Object.ID}
	case t.Object.Type != resourceType:
		return nil
	case t.Relation == parentRelation && removed && resource != e.Path[0]:
		e.Deleted = append(e.Deleted, resource)
		return nil
	case !isRole(t.Relation), t.Relation == customRelation && !isGrant(t):
		// A binding of a custom role has three tuples. Report only the one whose object is the resource.
		return nil
	}

	if resource != e.Path[0] {
		if ok, err := r.canSee(resource); err != nil || !ok {
			return err
		}
	}

	if t.Object.Type == groupType {
		d := MemberDelta{Remove: removed, Member: subjectOf(t.Subject)}
		if resource != e.Path[0] {
			d.GroupID = resource.ID
		}
		e.Members = append(e.Members, d)
		return nil
	}
	e.Bindings = append(e.Bindings, BindingAtDelta{Remove: removed, BindingAt: bindingOf(t)})
	return nil
}
