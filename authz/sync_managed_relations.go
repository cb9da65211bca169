package authz

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// fencePrefix is the key prefix for fence records. A fence record holds a sync's registration ID and the
// sequence number of its last write.
const fencePrefix = "sync/"

func fenceKey(name string) string { return fencePrefix + name }

// A SyncFence is the fencing token that a sync sends with each write. It proves that the write is the next
// one of the sync's current registration. A sync process that has been replaced, or whose writes were lost in
// a restore, does not have a valid fence.
type SyncFence struct {
	Name, Registration string
	// Sequence is 1 for the first write of a registration, and increases by one with each successful write.
	Sequence uint64
}

// value encodes f for storage in the sync's fence record.
func (f SyncFence) value() []byte { return fmt.Appendf(nil, "%d %s", f.Sequence, f.Registration) }

// fenceIn returns the fence of the named sync's last write in v. If the sync is not registered, only the Name
// field is set.
func fenceIn(v store.View, name string) SyncFence {
	value, _, _ := v.Record(fenceKey(name))
	number, registration, _ := strings.Cut(string(value), " ")
	sequence, _ := strconv.ParseUint(number, 10, 64) // 0 if there is no record
	return SyncFence{Name: name, Registration: registration, Sequence: sequence}
}

// addTo adds the fence to c. The command then succeeds only if f is the successor of the stored fence, and it
// stores f as the new fence.
func (f SyncFence) addTo(c *store.Command) {
	previous := f
	previous.Sequence--
	c.Preconditions = append(c.Preconditions, store.Precondition{Kind: store.PreRecordEquals, Record: fenceKey(f.Name), Value: previous.value()})
	c.Records = append(c.Records, store.RecordUpdate{Key: fenceKey(f.Name), Value: f.value()})
}

// fencedError returns the error for a write by the named sync that has an outdated or invalid fence.
func fencedError(name string) *Error {
	return &Error{
		Reason:  apierr.SyncFenced,
		Field:   "sync_fence",
		Value:   name,
		Message: fmt.Sprintf("this write is not the next one of the current registration of the sync %q", truncate(name)),
		Fix:     "register again and compare all tuples",
	}
}

// managers maps each of a tenant's managed shapes to the sync that manages it. It is the raw value of
// store.SyncsRecord. Every write and every query consults it, so it is searched in place instead of being
// decoded.
//
// The first line has " SYNC=NANOSECONDS" for each sync that has a maximum age. Then comes one line "SHAPE
// SYNC" for each managed shape, in sorted order. The zero value means that no shape is managed.
type managers []byte

// managersOf returns the table of managed shapes of v's tenant.
func managersOf(v store.View) managers {
	value, _, _ := v.Record(store.SyncsRecord)
	return value
}

// managers encodes the managed shapes and the maximum ages of the syncs in t. It skips released syncs.
func (t syncTable) managers() managers {
	lines := []string{"\n"}
	for _, name := range slices.Sorted(maps.Keys(t)) {
		entry := t[name]
		if entry.IsReleased {
			continue
		}
		if entry.MaxAge != 0 && len(entry.Shapes) > 0 {
			lines[0] = fmt.Sprintf(" %s=%d%s", name, entry.MaxAge, lines[0])
		}
		for _, shape := range entry.Shapes {
			lines = append(lines, shape+" "+name+"\n")
		}
	}
	slices.Sort(lines)
	return managers(strings.Join(lines, ""))
}

// isEmpty reports whether no shape is managed.
func (m managers) isEmpty() bool { return len(m) <= 1 }

// find returns the shape and the sync name in the first line that begins with prefix. Both are empty if there
// is no such line.
func (m managers) find(prefix string) (shape, sync string) {
	start := sort.Search(len(m), func(i int) bool {
		lineStart := bytes.LastIndexByte(m[:i], '\n') + 1
		return string(m[lineStart:]) >= prefix
	})
	line, _, _ := bytes.Cut(m[start:], []byte{'\n'})
	if !bytes.HasPrefix(line, []byte(prefix)) {
		return "", ""
	}
	shape, sync, _ = strings.Cut(string(line), " ")
	return shape, sync
}

// of reports whether u may change tuples that a sync manages. If so, it returns the affected shape and the
// sync's name. Otherwise it returns empty strings.
func (m managers) of(u *Update) (shape, sync string) {
	switch {
	case m.isEmpty():
		return "", ""
	case u.Op == Replace:
		// A replacement deletes tuples with every kind of subject.
		return m.find(u.Tuple.Object.Type + "#" + u.Tuple.Relation + "@")
	}
	return m.find(u.Tuple.Shape().String() + " ")
}

// requireUnmanaged returns an error if u may change a tuple that a sync manages.
func (m managers) requireUnmanaged(u *Update) *Error {
	shape, name := m.of(u)
	if name == "" {
		return nil
	}
	return &Error{
		Reason:   apierr.ManagedRelation,
		Value:    u.Tuple.Key().String(),
		Message:  fmt.Sprintf("the sync %q manages %s", name, shape),
		Fix:      fmt.Sprintf(`change the database that it copies; in an emergency, "pemba sync release %s" allows other writes`, name),
		Metadata: map[string]string{"sync": name, "shape": shape},
	}
}

// banLinkWarning returns the start of any advice that could make the user delete the database row of a synced
// tuple of typ#relation. It returns "" unless a sync manages a link through which an object of that type can
// inherit a ban. Deleting the link's row leaves the grants that are stored in pemba, which would then apply
// without the ban. A tuple of another relation, such as the author, may come from the same row.
func (m managers) banLinkWarning(g *graph.Graph, typ, relation string) string {
	definition := g.Schema().Definition(typ)
	if definition == nil {
		return ""
	}

	var link string
	var grants, mixed []string
	for _, r := range definition.Relations {
		if r.IsPermission() {
			continue
		}

		name := typ + "#" + r.Name
		polarity := g.Dependencies().Polarity(typ, r.Name)
		_, sync := m.find(name + "@")
		isBanLink := sync != "" && polarity != schema.Grants && g.Dependencies().IsTupleset(typ, r.Name)
		if isBanLink && (link == "" || r.Name == relation) {
			link = name
		}

		switch polarity {
		case schema.Grants:
			grants = append(grants, name)
		case schema.Mixed:
			mixed = append(mixed, name)
		}
	}
	if link == "" {
		return ""
	}

	warning := fmt.Sprintf("deleting the row would lift the bans that the %s inherits through %s, so", typ, link)
	if link != typ+"#"+relation {
		warning = fmt.Sprintf("if the row also holds %s, deleting it would lift the bans that the %s inherits; in that case, update the row instead, or", link, typ)
	}

	warning += " first delete any objects below that " + typ
	if len(grants) > 0 {
		warning += fmt.Sprintf(", and its own grants (%s)", strings.Join(grants, ", "))
	}
	if mixed = slices.DeleteFunc(mixed, func(name string) bool { return name == link }); len(mixed) > 0 {
		warning += fmt.Sprintf("; if it has tuples of %s, which can both grant and deny access, delete neither them nor the row while anybody must stay banned",
			strings.Join(mixed, " or "))
	}
	return warning + "; then "
}

// withBanLinkWarning adds the banLinkWarning to err, if err reports a change to a managed tuple.
func (m managers) withBanLinkWarning(g *graph.Graph, err error) error {
	if e, ok := errors.AsType[*Error](err); ok && e.Reason == apierr.ManagedRelation {
		name, _, _ := strings.Cut(e.Metadata["shape"], "@")
		typ, relation, _ := strings.Cut(name, "#")
		e.Fix = m.banLinkWarning(g, typ, relation) + e.Fix
	}
	return err
}

// requireWriter checks that c leaves the tuples of other syncs alone. The writer argument names the sync that
// sent c, and is "" for any other caller. The rule does not apply during a restore.
//
// The check uses the syncs in v. If they change after v, c will fail with store.CodeSchemaChanged.
func requireWriter(v store.View, c *store.Command, writer string) error {
	c.SyncsCheckedAt = v.Revision()
	m := managersOf(v)
	if (writer == "" && m.isEmpty()) || tenantname.Name(v.Tenant()).IsRestoring() {
		return nil
	}

	for i := range c.Updates {
		u := &c.Updates[i]
		_, manager := m.of(u)
		var rejected *Error
		switch {
		case writer != "" && u.Op == Replace:
			rejected = &Error{
				Reason:  apierr.InvalidRequest,
				Detail:  apierr.Case("invalid_write"),
				Message: "a sync cannot replace tuples",
				Fix:     "delete and write them in the same request",
			}
		case manager != writer:
			rejected = m.requireUnmanaged(u)
		}
		if rejected != nil {
			return rejected.underField(fmt.Sprintf("updates[%d].tuple", i))
		}
	}
	return nil
}
