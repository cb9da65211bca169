package server

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
)

// A callerLine is a valid line of a keys file.
type callerLine struct {
	// kind is guard.CredentialKey, guard.CredentialCertificate or guard.CredentialIDToken.
	kind string
	// name is the name of the key, the certificate or the claim, depending on kind.
	name string
	// value is the required value of the claim. It is used only for ID tokens.
	value string
	// hash is the SHA-256 hash of the key. It is unused for certificates and ID tokens.
	hash [sha256.Size]byte
	// privileges limits what the caller may do. It is nil for a key without restrictions.
	privileges *authz.Privileges

	// isRejected is true if ID tokens that match this line are rejected. Such lines exist only while the keys
	// file has errors (see restrictedBy).
	isRejected bool

	// lastUse is when a client last sent the key, in Unix seconds. It is 0 if the key has not been
	// used since the node started.
	lastUse *atomic.Int64
}

// A callerID identifies the caller that a line applies to. Keys are identified by their hash alone.
type callerID struct {
	kind, name, value string
	hash              [sha256.Size]byte
}

func (l *callerLine) id() callerID {
	if l.kind == guard.CredentialKey {
		return callerID{hash: l.hash}
	}
	return callerID{kind: l.kind, name: l.name, value: l.value}
}

// label returns a name for the line, for use in metrics and the audit trail. The label is normally the line's
// first word. Key names need not be unique, so a key's label also includes the first digits of its hash.
func (l *callerLine) label() string {
	switch l.kind {
	case guard.CredentialKey:
		return fmt.Sprintf("%s %x", l.name, l.hash[:4])
	case guard.CredentialCertificate:
		return "cert:" + escapeName(l.name)
	}
	return "oidc:" + escapeName(l.name+"="+l.value)
}

// A callerTable is the parsed content of a keys file. It is immutable, except for the times at
// which keys were last used.
type callerTable struct {
	// lines are in the order of the file.
	lines []callerLine
	// These fields hold a digest of the lines and the time when the node first loaded a table with this
	// digest.
	digest string
	since  time.Time

	// The remaining fields index the lines by their kind.
	keyTable
	// certificates maps the name of a certificate to its privileges.
	certificates map[string]*authz.Privileges
	// claims holds the lines for ID tokens in file order. The first matching line applies.
	claims []callerLine
}

// newCallerTable builds a table from the given lines. If it replaces a previous table, it carries over the
// time when each key was last used. It also reuses the *authz.Privileges of unchanged lines, so that their
// callers' streams stay open and their rate limits are not reset.
func newCallerTable(lines []callerLine, previous *callerTable) *callerTable {
	t := &callerTable{lines: lines, certificates: map[string]*authz.Privileges{}}
	t.digest = digestOf(lines)
	t.since = time.Now()
	if previous != nil && previous.digest == t.digest {
		t.since = previous.since
	}

	before := previous.byID()
	for i := range lines {
		l := &lines[i]
		l.lastUse = new(atomic.Int64)
		if old := before[l.id()]; old != nil {
			l.lastUse = old.lastUse
			if formatPrivileges(old.privileges) == formatPrivileges(l.privileges) {
				l.privileges = old.privileges
			}
		}

		switch l.kind {
		case guard.CredentialKey:
			t.hashes = append(t.hashes, hashWords(l.hash))
			t.lastUse = append(t.lastUse, l.lastUse)
			t.clients = append(t.clients, authz.Caller{Name: l.name, Credential: l.kind, Privileges: l.privileges})
		case guard.CredentialCertificate:
			t.certificates[l.name] = l.privileges
		default:
			t.claims = append(t.claims, *l)
		}
	}
	return t
}

// digestOf returns a digest of the callers and privileges that the lines define. The digest ignores the order
// of keys, certificates and tenants. It does depend on the order of ID token lines, because the first match
// wins.
func digestOf(lines []callerLine) string {
	var unordered, ordered []string
	for _, l := range lines {
		privileges := l.privileges
		if privileges != nil {
			privileges = &authz.Privileges{Scopes: privileges.Scopes, MaxTenants: privileges.MaxTenants, Expires: privileges.Expires, Rate: privileges.Rate}
			privileges.Tenants = slices.Compact(slices.Sorted(slices.Values(l.privileges.Tenants)))
		}
		text := fmt.Sprintf("%s %x %s %v", l.label(), l.hash, formatPrivileges(privileges), l.isRejected)
		if l.kind == guard.CredentialIDToken {
			ordered = append(ordered, text)
		} else {
			unordered = append(unordered, text)
		}
	}
	slices.Sort(unordered)
	sum := sha256.Sum256([]byte(strings.Join(slices.Concat(unordered, ordered), "\n")))
	return hex.EncodeToString(sum[:8])
}

// byID indexes the table's lines by caller, omitting rejected lines. It returns nil for a nil table.
func (t *callerTable) byID() map[callerID]*callerLine {
	if t == nil {
		return nil
	}
	lines := map[callerID]*callerLine{}
	for i := range t.lines {
		if l := &t.lines[i]; !l.isRejected {
			lines[l.id()] = l
		}
	}
	return lines
}

// restrictedBy returns the lines to use when a reloaded keys file contains an error. The argument holds the
// new file's parsable lines. Each caller keeps only the privileges that it has in both the current table and
// the new file.
//
// ID tokens need extra care, because the first matching line applies:
//   - A removed line is kept and marked as rejected. Otherwise its tokens could match a later line that
//     allows more.
//   - A line that now precedes an existing line, and allows less, is added and marked as rejected.
func (t *callerTable) restrictedBy(valid []callerLine) []callerLine {
	// positions records where each caller appears in the new file. If a caller has several lines, all of them
	// apply.
	positions := map[callerID][]int{}
	for i := range valid {
		positions[valid[i].id()] = append(positions[valid[i].id()], i)
	}

	var lines []callerLine
	added := map[callerID]bool{}
	// add appends a line unless its caller already has one. It keeps rejected lines only for ID tokens.
	add := func(l callerLine) {
		if !added[l.id()] && (!l.isRejected || l.kind == guard.CredentialIDToken) {
			lines = append(lines, l)
			added[l.id()] = true
		}
	}

	for _, l := range t.lines {
		indexes := positions[l.id()]
		l.isRejected = l.isRejected || len(indexes) == 0
		for _, i := range indexes {
			var ok bool
			l.privileges, ok = intersectPrivileges(l.privileges, valid[i].privileges)
			l.isRejected = l.isRejected || !ok
		}

		if l.kind == guard.CredentialIDToken && !l.isRejected {
			for _, earlier := range valid[:indexes[0]] {
				if earlier.kind == l.kind && !added[earlier.id()] && !includesPrivileges(earlier.privileges, l.privileges) {
					earlier.isRejected = true
					add(earlier)
				}
			}
		}
		add(l)
	}
	return lines
}

// intersectPrivileges returns the privileges that both a and b grant, and false if there are none. Nil
// privileges allow everything.
func intersectPrivileges(a, b *authz.Privileges) (both *authz.Privileges, ok bool) {
	if a == nil {
		return b, true
	}
	if b == nil {
		return a, true
	}
	both = &authz.Privileges{Scopes: a.Scopes & b.Scopes, MaxTenants: a.MaxTenants, Expires: a.Expires, Rate: lowerLimit(a.Rate, b.Rate)}
	if a.MaxTenants == 0 || (b.MaxTenants != 0 && b.MaxTenants < a.MaxTenants) {
		both.MaxTenants = b.MaxTenants
	}
	if a.Expires.IsZero() || (!b.Expires.IsZero() && b.Expires.Before(a.Expires)) {
		both.Expires = b.Expires
	}
	for _, pattern := range slices.Concat(a.Tenants, b.Tenants) {
		// Keep a pattern only if both sides allow it. MayUse also works on patterns, so "shop*" and "shop-*"
		// intersect to "shop-*".
		if a.MayUse(pattern) && b.MayUse(pattern) && !slices.Contains(both.Tenants, pattern) {
			both.Tenants = append(both.Tenants, pattern)
		}
	}
	if both.Scopes == 0 || (both.Tenants == nil && (a.Tenants != nil || b.Tenants != nil)) {
		return a, false
	}
	return both, true
}

// includesPrivileges reports whether a allows everything that b does.
func includesPrivileges(a, b *authz.Privileges) bool {
	both, ok := intersectPrivileges(b, a)
	return ok && formatPrivileges(both) == formatPrivileges(b)
}

// lowerLimit returns the stricter of two limits. A nil limit is unlimited.
func lowerLimit(a, b *authz.RateLimit) *authz.RateLimit {
	if a == nil || (b != nil && b.PerSecond() < a.PerSecond()) {
		return b
	}
	return a
}

// formatPrivileges formats privileges in the syntax of the keys file, such as "scopes=check tenants=shop".
func formatPrivileges(p *authz.Privileges) string {
	if p == nil {
		return "no restrictions"
	}
	text := "scopes=" + strings.Join(p.Scopes.Names(), ",")
	if p.Scopes == authz.AllScopes {
		text = "scopes=all"
	}
	if p.Tenants != nil {
		text += " tenants=" + strings.Join(p.Tenants, ",")
	}
	if p.MaxTenants > 0 {
		text += fmt.Sprint(" max-tenants=", p.MaxTenants)
	}
	if !p.Expires.IsZero() {
		text += " expires-at=" + p.Expires.UTC().Format(time.RFC3339Nano)
	}
	if p.Rate != nil {
		text += fmt.Sprint(" rate-limit=", p.Rate.PerSecond())
	}
	return text
}

// summary describes the table for the audit trail. It includes a digest of the lines, which shows
// whether the file changed while the node was down and whether all nodes accept the same keys.
func (t *callerTable) summary() string {
	return fmt.Sprintf("loaded, lines: %d, digest: %s", len(t.byID()), t.digest)
}

// changesSince lists the differences between an old table and t, for the audit trail. There is one entry for
// each removed, added or changed line. If the digests differ, the last entry is t's summary.
func (t *callerTable) changesSince(old *callerTable) (changes []string) {
	before, after := old.byID(), t.byID()
	for _, l := range old.lines {
		if !l.isRejected && after[l.id()] == nil {
			changes = append(changes, fmt.Sprintf("removed %s (%s)", l.label(), formatPrivileges(l.privileges)))
		}
	}
	for _, l := range t.lines {
		switch previous := before[l.id()]; {
		case l.isRejected:
			// A rejected line accepts no caller, so it counts as neither added nor changed.
		case previous == nil:
			changes = append(changes, fmt.Sprintf("added %s (%s)", l.label(), formatPrivileges(l.privileges)))
		case previous.privileges != l.privileges || previous.name != l.name:
			changes = append(changes, fmt.Sprintf("changed %s (%s) to %s (%s)",
				previous.label(), formatPrivileges(previous.privileges), l.label(), formatPrivileges(l.privileges)))
		}
	}
	if summary := t.summary(); summary != old.summary() {
		changes = append(changes, summary)
	}
	return changes
}
