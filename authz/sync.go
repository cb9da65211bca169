package authz

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema/syncquery"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxSyncShapes limits the total number of shapes across a tenant's syncs. A sync without shapes counts
	// as one shape.
	maxSyncShapes = 1_000
	// maxSyncSource limits the text that identifies a sync's database, in bytes.
	maxSyncSource = 256
)

// A Sync describes a program that keeps tuples in sync with another database. Unless the sync has been
// released, only it may write tuples of its shapes.
type Sync struct {
	Name string `json:"-"`
	// Shapes holds the tuple shapes that the sync manages, as sorted text. See tuple.Shape.
	Shapes []string `json:"shapes"`
	// ReleasedShapes holds the shapes that Syncs.ReleaseShapes has taken from the sync, sorted. The sync
	// cannot regain them just by registering them again. A shape stays in this list until Syncs.Resume is
	// called, or until the sync registers without it.
	ReleasedShapes []string `json:"released_shapes,omitempty"`
	// Queries describes what the sync's SQL query returns for a shape, where known. A new schema must stay
	// compatible with it.
	Queries map[string]SyncQuery `json:"queries,omitempty"`
	// MaxAge, if not zero, is how far the sync may lag behind its database before the checks that depend on
	// it fail.
	MaxAge time.Duration `json:"max_age,omitempty"`
	// Source identifies the database of the last registration.
	Source     string `json:"source,omitempty"`
	IsReleased bool   `json:"released,omitempty"`

	// Registration is the ID of the current registration, and Sequence counts its writes. They are stored in
	// a separate record, because Sequence changes with every write. See SyncFence.
	Registration string `json:"-"`
	Sequence     uint64 `json:"-"`

	// Health is zero if the sync has no shapes.
	Health SyncHealth `json:"-"`
}

// A SyncQuery describes the columns that a sync's SQL query returns for one shape.
type SyncQuery = syncquery.Columns

// Syncs registers, releases and lists the syncs of a tenant.
type Syncs struct{ tenant *Tenant }

// Syncs returns the syncs of the tenant.
func (tn *Tenant) Syncs() Syncs { return Syncs{tn} }

// syncTableRecord is the key of the record that holds the JSON of a tenant's syncTable.
const syncTableRecord = "sync-table"

// syncTable holds the syncs of a tenant by name.
type syncTable map[string]Sync

// syncsOf returns the syncs in v. The caller may change the result.
func syncsOf(v store.View) (syncTable, error) {
	table := syncTable{}
	value, _, ok := v.Record(syncTableRecord)
	if !ok {
		return table, nil
	}
	if err := json.Unmarshal(value, &table); err != nil {
		return nil, internal(fmt.Errorf("decode the syncs of tenant %s: %w", v.Tenant(), err))
	}
	return table, nil
}

// A RegisterSyncRequest describes a sync.
type RegisterSyncRequest struct {
	Name string
	// Shapes holds the tuple shapes to manage, in addition to any that the sync already manages.
	//
	// A registration without shapes is used for a one-time repair. It records Source and fences off earlier
	// repairs, and is accepted even if the sync has been released.
	Shapes []string
	// Queries describes the SQL queries for some of Shapes. Other shapes keep their description from earlier
	// registrations.
	Queries map[string]SyncQuery
	// MaxAge replaces Sync.MaxAge. It must be zero, or at least SyncLagThreshold.
	MaxAge time.Duration
	Source string
	// AllowNewSource permits a Source that differs from the one in the sync's previous registration.
	AllowNewSource bool
	// IfUnchangedSince is an optional consistency token. The registration fails if the sync has registered
	// or written since then.
	IfUnchangedSince string
}

// Register registers a sync as the only writer of its shapes, and invalidates the sync's previous
// registration. It returns the new registration's random ID, and the consistency token of the change.
func (s Syncs) Register(ctx context.Context, by Caller, r RegisterSyncRequest) (registration, token string, err error) {
	if len(r.Shapes) == 0 && r.Source == "" {
		return "", "", &Error{Reason: apierr.MissingField, Field: "shapes", Message: "the sync has no shapes", Fix: "name at least one, such as doc#viewer@user"}
	}
	if err := validateSync(Sync{Shapes: r.Shapes, Queries: r.Queries, MaxAge: r.MaxAge, Source: r.Source}); err != nil {
		return "", "", err
	}

	first := SyncFence{Name: r.Name, Registration: rand.Text()}
	change := syncChange{name: r.Name, action: "register", fence: first.value(), edit: func(t syncTable) error { return t.register(&r) }}
	if r.IfUnchangedSince != "" {
		earlier, err := s.tenant.view(ctx, Consistency{Mode: Exactly, Token: r.IfUnchangedSince})
		if err != nil {
			return "", "", err
		}
		change.unchangedSince = earlier.Revision()
	}

	token, err = s.change(ctx, by, change)
	if err != nil {
		return "", "", err
	}
	return first.Registration, token, nil
}

// validateSync checks the fields that a caller sets.
func validateSync(s Sync) *Error {
	shapes := slices.Concat(s.Shapes, s.ReleasedShapes)
	source := s.Source
	switch {
	case s.MaxAge != 0 && s.MaxAge < SyncLagThreshold:
		return &Error{
			Reason:  apierr.InvalidField,
			Field:   "max_age",
			Value:   s.MaxAge.String(),
			Message: "the maximum age is too low",
			Fix:     fmt.Sprintf("use at least %v, or none", SyncLagThreshold),
		}
	case len(shapes) > maxSyncShapes:
		return tooManyShapes(len(shapes))
	case len(source) > maxSyncSource || !utf8.ValidString(source):
		return &Error{
			Reason:  apierr.InvalidField,
			Field:   "source",
			Message: "the source is not valid",
			Fix:     fmt.Sprintf("use a text of at most %d bytes", maxSyncSource),
		}
	}

	for i, text := range shapes {
		if _, err := tuple.ParseShape(text); err != nil {
			e := tupleError(err)
			e.Field = fmt.Sprintf("shapes[%d]", i)
			return e
		}
	}

	for shape := range s.Queries {
		if !slices.Contains(s.Shapes, shape) {
			return &Error{
				Reason:  apierr.InvalidField,
				Field:   "queries",
				Value:   truncate(shape),
				Message: fmt.Sprintf("the query for %q belongs to none of the shapes", truncate(shape)),
				Fix:     "add the shape, or remove the query",
			}
		}
	}
	return nil
}

func tooManyShapes(n int) *Error {
	return &Error{
		Reason:  apierr.RequestTooLarge,
		Detail:  apierr.LimitItemCount,
		Limit:   maxSyncShapes,
		Field:   "shapes",
		Message: fmt.Sprintf("the syncs of this tenant would have %d shapes", n),
		Fix:     fmt.Sprintf(`the limit is %d; "pemba sync remove" removes a sync that is no longer used`, maxSyncShapes),
	}
}

// register adds or updates the sync that the request describes in t. It fails if the request conflicts with the syncs in t.
func (t syncTable) register(request *RegisterSyncRequest) error {
	old, exists := t[request.Name]
	if old.IsReleased && len(request.Shapes) == 0 {
		// This is a one-time repair of a released sync. Leave its entry unchanged, so that it keeps the
		// source from its regular registration. Only the fence changes.
		return nil
	}
	if old.IsReleased {
		return &Error{
			Reason:  apierr.SyncReleased,
			Field:   "name",
			Value:   request.Name,
			Message: fmt.Sprintf("the sync %q has been released", request.Name),
			Fix:     fmt.Sprintf(`let it manage its relations again with "pemba sync resume %s"`, request.Name),
		}
	}

	if exists && old.Source != request.Source && !request.AllowNewSource {
		return &Error{
			Reason:  apierr.SyncSourceChanged,
			Field:   "source",
			Value:   request.Source,
			Message: fmt.Sprintf("the sync %q last copied from the database %q, not from %q", request.Name, old.Source, request.Source),
			Fix:     "connect to the right database, or confirm that the sync has moved",
		}
	}
	if len(request.Shapes) == 0 && len(old.Shapes) > 0 {
		return &Error{
			Reason:  apierr.SyncConflict,
			Field:   "shapes",
			Message: fmt.Sprintf("the sync %q manages shapes, and the registration has none", request.Name),
			Fix:     fmt.Sprintf(`name its shapes, or end it with "pemba sync remove %s"`, request.Name),
		}
	}

	// Keep the shapes that this registration omits. If they were dropped silently, nobody would notice that
	// their revocations are no longer synced.
	entry := Sync{Shapes: sortedSet(old.Shapes, request.Shapes), Queries: map[string]SyncQuery{}, MaxAge: request.MaxAge, Source: request.Source}
	maps.Copy(entry.Queries, old.Queries)
	maps.Copy(entry.Queries, request.Queries)
	entry.release(slices.DeleteFunc(old.ReleasedShapes, func(shape string) bool { return len(request.Shapes) > 0 && !slices.Contains(request.Shapes, shape) }))
	return t.manage(request.Name, entry)
}

// sortedSet returns the sorted union of the lists, without duplicates.
func sortedSet(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

// release moves shapes to s.ReleasedShapes.
func (s *Sync) release(shapes []string) {
	s.Shapes = slices.DeleteFunc(s.Shapes, func(shape string) bool { return slices.Contains(shapes, shape) })
	maps.DeleteFunc(s.Queries, func(shape string, _ SyncQuery) bool { return slices.Contains(shapes, shape) })
	s.ReleasedShapes = sortedSet(s.ReleasedShapes, shapes)
}

// size returns how much s counts toward maxSyncShapes.
func (s Sync) size() int { return max(len(s.Shapes)+len(s.ReleasedShapes), 1) }

// manage stores entry in t under name. It fails if another sync manages one of entry's shapes, or if t would
// exceed maxSyncShapes.
func (t syncTable) manage(name string, entry Sync) error {
	total := entry.size()
	for otherName, other := range t {
		if otherName == name {
			continue
		}
		total += other.size()
		for _, shape := range other.Shapes {
			if _, isWanted := slices.BinarySearch(entry.Shapes, shape); isWanted && !other.IsReleased && !entry.IsReleased {
				return &Error{
					Reason:  apierr.SyncConflict,
					Field:   "shapes",
					Value:   shape,
					Message: fmt.Sprintf("the sync %q already manages %s", otherName, shape),
					Fix:     fmt.Sprintf(`remove the shape from one of the syncs, and run "pemba sync release NAME --relation %s" for that one`, shape),
				}
			}
		}
	}

	if total > maxSyncShapes {
		return tooManyShapes(total)
	}
	t[name] = entry
	return nil
}

// Release ends a sync's registration, so that anybody may write its shapes. The sync cannot register with
// shapes again until Resume is called. Releasing a sync twice is not an error.
func (s Syncs) Release(ctx context.Context, by Caller, name string) error {
	return s.changeKnown(ctx, by, name, "release", func(t syncTable, entry Sync) error {
		entry.IsReleased = true
		t[name] = entry
		return nil
	})
}

// ReleaseShapes ends a sync's registration, and stops the sync from managing the given shapes. See
// Sync.ReleasedShapes.
func (s Syncs) ReleaseShapes(ctx context.Context, by Caller, name string, shapes []string) error {
	if len(shapes) > maxSyncShapes {
		return tooManyShapes(len(shapes))
	}

	return s.changeKnown(ctx, by, name, "release-shapes", func(t syncTable, entry Sync) error {
		for _, shape := range shapes {
			if !slices.Contains(entry.Shapes, shape) && !slices.Contains(entry.ReleasedShapes, shape) {
				return &Error{
					Reason:  apierr.InvalidField,
					Field:   "shapes",
					Value:   truncate(shape),
					Message: fmt.Sprintf("the sync %q has no shape %q", name, truncate(shape)),
					Fix:     `"pemba sync list" shows its shapes`,
				}
			}
		}

		entry.release(shapes)
		t[name] = entry
		return nil
	})
}

// Resume undoes Release and ReleaseShapes. The sync manages its remaining shapes again, and may register
// again, including for the shapes that ReleaseShapes took from it.
func (s Syncs) Resume(ctx context.Context, by Caller, name string) error {
	return s.changeKnown(ctx, by, name, "resume", func(t syncTable, entry Sync) error {
		if !entry.IsReleased && len(entry.ReleasedShapes) == 0 {
			e := unknownSync(name)
			e.Message = fmt.Sprintf("there is no released sync %q", name)
			return e
		}
		entry.IsReleased = false
		entry.ReleasedShapes = nil
		return t.manage(name, entry)
	})
}

// Remove ends the registration of a sync, and forgets the sync. Its tuples stay.
func (s Syncs) Remove(ctx context.Context, by Caller, name string) error {
	return s.changeKnown(ctx, by, name, "remove", func(t syncTable, _ Sync) error {
		delete(t, name)
		return nil
	})
}

// changeKnown ends the named sync's registration, and calls the callback to edit its entry. It fails if the
// sync does not exist. The action argument names the change in the audit trail.
func (s Syncs) changeKnown(ctx context.Context, by Caller, name, action string, edit func(syncTable, Sync) error) error {
	_, err := s.change(ctx, by, syncChange{
		name:   name,
		action: action,
		edit: func(t syncTable) error {
			entry, exists := t[name]
			if !exists {
				return unknownSync(name)
			}
			return edit(t, entry)
		},
	})
	return err
}

func unknownSync(name string) *Error {
	return &Error{
		Reason:  apierr.ResourceNotFound,
		Detail:  apierr.ResourceType("sync"),
		Field:   "name",
		Value:   name,
		Message: fmt.Sprintf("there is no sync %q", name),
		Fix:     `"pemba sync list" shows the syncs of a tenant`,
	}
}

// A syncChange changes the state of one sync.
type syncChange struct {
	name string
	// action names the change in the audit trail.
	action string
	// fence is the new value of the sync's fence record. If it is empty, the record is deleted.
	fence []byte
	// unchangedSince, if not zero, makes the change fail if the sync has registered or written after this
	// revision.
	unchangedSince uint64
	// edit modifies the tenant's syncs, or returns an error to reject the change. It may be called several
	// times.
	edit func(syncTable) error
}

// change applies a syncChange at the latest revision, retrying after conflicts, and returns the consistency
// token of the change.
func (s Syncs) change(ctx context.Context, by Caller, change syncChange) (token string, err error) {
	tn := s.tenant
	if !store.ValidTenant(change.name) {
		return "", &Error{
			Reason:  apierr.InvalidField,
			Field:   "name",
			Value:   change.name,
			Message: fmt.Sprintf("%q is not a valid name of a sync", truncate(change.name)),
			Fix:     "use a name that a tenant could have, such as shop",
		}
	}

	for range maxRevalidations {
		v, err := tn.view(ctx, Consistency{Mode: Latest})
		if err != nil {
			return "", err
		}
		c, err := change.command(v, by, tn.service.now())
		if err != nil {
			return "", err
		}

		out, err := tn.log.replicate(ctx, c)
		switch {
		case err != nil:
			return "", proposeError(err)
		case out.Code == store.OK:
			return tn.log.tokenAt(c.Incarnation, out.Revision), nil
		case out.Code != store.CodePrecondition && out.Code != store.CodeHorizon:
			return "", outcomeError(out, &c)
		case c.Preconditions[out.Index].Record == fenceKey(change.name):
			return "", &Error{
				Reason:  apierr.SyncFenced,
				Field:   "if_unchanged_since",
				Message: fmt.Sprintf("the sync %q may have registered or written since this token", change.name),
				Fix:     "compare all tuples again",
			}
		}
	}
	return "", &Error{Reason: apierr.ConcurrentChange, Message: "the syncs of the tenant keep changing", Fix: "try again later"}
}

// command returns a command that applies the change, and that fails if the tenant's syncs have changed since
// view.
func (change *syncChange) command(view store.View, by Caller, now int64) (store.Command, error) {
	table, err := syncsOf(view)
	if err != nil {
		return store.Command{}, err
	}
	if err := change.edit(table); err != nil {
		return store.Command{}, err
	}

	before, _, _ := view.Record(syncTableRecord)
	after, err := json.Marshal(table)
	if err != nil {
		return store.Command{}, internal(err)
	}

	c := store.Command{
		Kind:          store.KindWrite,
		Tenant:        view.Tenant(),
		Incarnation:   view.Incarnation(),
		Actor:         by.Name,
		Address:       by.Address,
		Reason:        by.Reason,
		Preconditions: []store.Precondition{{Kind: store.PreRecordUnchanged, Record: syncTableRecord, Since: view.Revision()}},
		Records: []store.RecordUpdate{
			// Delete a record that never exists. The audit trail lists the keys of deleted records, so this
			// is a way to record the action.
			{Key: fenceKey(change.name) + "/" + change.action, Delete: true},
			{Key: fenceKey(change.name), Value: change.fence, Delete: len(change.fence) == 0},
		},
		// Mark the command as a revocation, so that a full store accepts it. Registering or releasing a sync
		// may be a necessary step before access can be revoked.
		Revokes: true,
	}

	if change.unchangedSince != 0 {
		// Compare revisions rather than values. A registration followed by a release would restore the old
		// value.
		c.Preconditions = append(c.Preconditions, store.Precondition{Kind: store.PreRecordUnchanged, Record: fenceKey(change.name), Since: change.unchangedSince})
	}

	// Start the sync's age at zero only on its first registration. If every registration reset the age, a
	// sync process that keeps restarting would look up to date.
	_, _, hasReport := view.Record(reportKey(change.name))
	if hasShapes := len(table[change.name].Shapes) > 0; hasShapes != hasReport {
		update := store.RecordUpdate{Key: reportKey(change.name), Delete: true}
		if hasShapes {
			update = syncReport{CompleteAt: now, ReportedAt: now, Faults: []string{"no follower has reported yet"}}.update(change.name)
		}
		c.Records = append(c.Records, update)
	}

	if !slices.Equal(before, after) {
		c.Records = append(c.Records,
			store.RecordUpdate{Key: syncTableRecord, Value: after}, store.RecordUpdate{Key: store.SyncsRecord, Value: table.managers()})
	}
	return c, nil
}

// List returns the syncs of a tenant at the latest revision, ordered by name, and the token of that view.
func (s Syncs) List(ctx context.Context) (syncs []Sync, token string, err error) {
	tn := s.tenant
	v, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return nil, "", err
	}
	syncs, err = SyncsAt(v, tn.service.now())
	return syncs, tn.log.token(v), err
}

// SyncsAt returns the syncs in v, ordered by name. Their health is computed for the given time, in Unix
// nanoseconds.
func SyncsAt(v store.View, now int64) (syncs []Sync, err error) {
	table, err := syncsOf(v)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(table)) {
		entry := table[name]
		fence := fenceIn(v, name)
		entry.Name = name
		entry.Registration = fence.Registration
		entry.Sequence = fence.Sequence
		entry.Health = healthOf(v, name, entry, now)
		syncs = append(syncs, entry)
	}
	return syncs, nil
}
