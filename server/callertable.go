package server

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
)

// A callerLine is a valid line of a keys file.
type callerLine struct {
	kind   string            // guard.CredentialKey, CredentialCertificate or CredentialIDToken
	name   string            // of the key, the certificate or the claim
	value  string            // of the claim
	hash   [sha256.Size]byte // of the key
	rights *authz.Rights     // nil = everything; only keys can have that

	// isRefused marks a line for ID tokens that refuses those that match it. See restrictedBy.
	isRefused bool

	lastUse *atomic.Int64 // of the key, as Unix time; 0 = not since the node started
}

// A callerID says whom a line is for.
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

// label returns the first word of the line. Since keys may share a name, theirs is followed by the
// first digits of the hash.
func (l *callerLine) label() string {
	switch l.kind {
	case guard.CredentialKey:
		return fmt.Sprintf("%s %x", l.name, l.hash[:4])
	case guard.CredentialCertificate:
		return "cert:" + escapeName(l.name)
	}
	return "oidc:" + escapeName(l.name+"="+l.value)
}

// A callerTable is what a keys file says. It does not change.
type callerTable struct {
	lines []callerLine // in the order of the file

	// Indexes of lines.
	keyTable
	certificates map[string]*authz.Rights // by name
	claims       []callerLine             // the first that matches counts
}

// newCallerTable indexes lines. Those that previous has, too, keep their last use, and their Rights
// if these are equal: the streams of their callers stay open, and their limits are not reset.
func newCallerTable(lines []callerLine, previous *callerTable) *callerTable {
	t := &callerTable{lines: lines, certificates: map[string]*authz.Rights{}}
	before := previous.byID()
	for i := range lines {
		l := &lines[i]
		l.lastUse = new(atomic.Int64)
		if old := before[l.id()]; old != nil {
			if l.lastUse = old.lastUse; formatRights(old.rights) == formatRights(l.rights) {
				l.rights = old.rights
			}
		}
		switch l.kind {
		case guard.CredentialKey:
			t.hashes, t.lastUse = append(t.hashes, words(l.hash)), append(t.lastUse, l.lastUse)
			t.clients = append(t.clients, guard.Caller{Name: l.name, Credential: l.kind, Rights: l.rights})
		case guard.CredentialCertificate:
			t.certificates[l.name] = l.rights
		default:
			t.claims = append(t.claims, *l)
		}
	}
	return t
}

// byID returns the lines that admit callers. A nil table has none.
func (t *callerTable) byID() map[callerID]*callerLine {
	if t == nil {
		return nil
	}
	lines := map[callerID]*callerLine{}
	for i := range t.lines {
		if l := &t.lines[i]; !l.isRefused {
			lines[l.id()] = l
		}
	}
	return lines
}

// restrictedBy returns the lines that are in effect when t is followed by a broken file with these valid
// lines: a caller keeps only the rights that both give.
//
// For ID tokens the first matching line counts, so dropping a line could hand its tokens to a later one
// that allows more. Such a line stays and refuses them. So does a line that now precedes another one
// and allows less.
func (t *callerTable) restrictedBy(valid []callerLine) []callerLine {
	positions := map[callerID][]int{} // in valid; duplicates all apply
	for i := range valid {
		positions[valid[i].id()] = append(positions[valid[i].id()], i)
	}
	var lines []callerLine
	added := map[callerID]bool{}
	add := func(l callerLine) {
		if !added[l.id()] && (!l.isRefused || l.kind == guard.CredentialIDToken) {
			lines, added[l.id()] = append(lines, l), true
		}
	}
	for _, l := range t.lines {
		at := positions[l.id()]
		l.isRefused = l.isRefused || len(at) == 0
		for _, i := range at {
			var ok bool
			l.rights, ok = intersectRights(l.rights, valid[i].rights)
			l.isRefused = l.isRefused || !ok
		}
		if l.kind == guard.CredentialIDToken && !l.isRefused {
			for _, earlier := range valid[:at[0]] {
				if earlier.kind == l.kind && !added[earlier.id()] && !includesRights(earlier.rights, l.rights) {
					earlier.isRefused = true
					add(earlier)
				}
			}
		}
		add(l)
	}
	return lines
}

// intersectRights returns the rights that a and b both give; ok is false if there are none.
func intersectRights(a, b *authz.Rights) (both *authz.Rights, ok bool) {
	if a == nil {
		return b, true
	}
	if b == nil {
		return a, true
	}
	both = &authz.Rights{Scopes: a.Scopes & b.Scopes, Expires: a.Expires, Rate: lowerLimit(a.Rate, b.Rate), Reads: lowerLimit(a.Reads, b.Reads)}
	if a.Expires.IsZero() || !b.Expires.IsZero() && b.Expires.Before(a.Expires) {
		both.Expires = b.Expires
	}
	for _, pattern := range slices.Concat(a.Tenants, b.Tenants) {
		if a.Reaches(pattern) && b.Reaches(pattern) && !slices.Contains(both.Tenants, pattern) { // "shop*" reaches "shop-*"
			both.Tenants = append(both.Tenants, pattern)
		}
	}
	if both.Scopes == 0 || both.Tenants == nil && (a.Tenants != nil || b.Tenants != nil) {
		return a, false
	}
	return both, true
}

// includesRights reports whether a allows everything that b does.
func includesRights(a, b *authz.Rights) bool {
	both, ok := intersectRights(b, a)
	return ok && formatRights(both) == formatRights(b)
}

func lowerLimit(a, b *authz.Limit) *authz.Limit {
	if a == nil || b != nil && b.PerSecond() < a.PerSecond() {
		return b
	}
	return a
}

// formatRights returns rights as the words of a line.
func formatRights(r *authz.Rights) string {
	if r == nil {
		return "no restrictions"
	}
	text := "may=" + strings.Join(r.Scopes.Names(), ",")
	if r.Scopes == authz.AllScopes {
		text = "may=all"
	}
	if r.Tenants != nil {
		text += " tenants=" + strings.Join(r.Tenants, ",")
	}
	if !r.Expires.IsZero() {
		text += " expires=" + r.Expires.UTC().Format(time.RFC3339Nano)
	}
	if r.Rate != nil {
		text += fmt.Sprint(" rate=", r.Rate.PerSecond())
	}
	if r.Reads != nil {
		text += fmt.Sprint(" reads=", r.Reads.PerSecond())
	}
	return text
}

// summary describes a table for the audit trail. Its digest shows whether the lines have changed while
// the node was down, and whether nodes have the same.
func (t *callerTable) summary() string {
	digest := sha256.New()
	for _, l := range t.lines {
		fmt.Fprintf(digest, "%s %x %s %v\n", l.label(), l.hash, formatRights(l.rights), l.isRefused)
	}
	return fmt.Sprintf("loaded, lines: %d, digest: %x", len(t.byID()), digest.Sum(nil)[:8])
}

// changesSince describes for the audit trail how t differs from an earlier table. The last entry is the
// summary; it is the only one if lines have moved.
func (t *callerTable) changesSince(old *callerTable) (changes []string) {
	before, after := old.byID(), t.byID()
	for _, l := range old.lines {
		if !l.isRefused && after[l.id()] == nil {
			changes = append(changes, fmt.Sprintf("removed %s (%s)", l.label(), formatRights(l.rights)))
		}
	}
	for _, l := range t.lines {
		switch was := before[l.id()]; {
		case l.isRefused:
		case was == nil:
			changes = append(changes, fmt.Sprintf("added %s (%s)", l.label(), formatRights(l.rights)))
		case was.rights != l.rights || was.name != l.name:
			changes = append(changes, fmt.Sprintf("changed %s (%s) to %s (%s)", was.label(), formatRights(was.rights), l.label(), formatRights(l.rights)))
		}
	}
	if summary := t.summary(); summary != old.summary() {
		changes = append(changes, summary)
	}
	return changes
}
