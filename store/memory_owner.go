package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sort"
	"strings"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/work"
)

// maxOrganization limits Command.Organization, in bytes.
const maxOrganization = 128

// Owner returns the owner that c is charged to: its organization if it names one, and otherwise its tenant.
func (c *Command) Owner() work.Owner {
	if c.Organization != "" {
		return work.Organization(c.Organization)
	}
	return work.Tenant(tenantname.Name(c.Tenant).Final())
}

// RecordOrganization returns the organization that wrote the record with the given key (see
// Command.Organization), or "" if there is no such record.
func (v View) RecordOrganization(key string) string {
	record := v.g.records.at(key, v.rev)
	if record == nil {
		return ""
	}
	return v.g.syms.Name(record.owner)
}

// ownership tracks which organization wrote each tuple version, and how much memory each organization uses. A
// version stays charged to the organization that wrote it, no matter who deletes it. The structure is empty
// for a tenant that does not use organizations.
type ownership struct {
	// marks is sorted by reference. The versions before the first mark have no organization.
	marks slab[ownerMark]
	// accounts holds the memory of each owner. Only the writer accesses it.
	accounts map[Sym]ownerAccount
}

// An ownerMark starts a range of tuple versions that have the same owner. The range ends at the next mark.
// Owner 0 is the tenant itself.
type ownerMark struct {
	first uint32
	owner Sym
}

// An ownerAccount is the estimated memory of one owner's tuple versions and record versions, in bytes.
type ownerAccount struct {
	// held is the owner's total memory. It includes dead, the memory of dead versions, which the next
	// compaction will free.
	held, dead int64
}

// ownerOf returns the owner of the tuple version ref. Readers may call it.
func (o *ownership) ownerOf(ref uint32) Sym {
	n := sort.Search(int(o.marks.len()), func(i int) bool { return o.marks.at(uint32(i+1)).first > ref })
	if n == 0 {
		return 0
	}
	return o.marks.at(uint32(n)).owner
}

// mark records the owner of version ref and of the versions that follow it. Calls must be in ascending order
// of ref.
func (o *ownership) mark(ref uint32, owner Sym) {
	last := Sym(0)
	if n := o.marks.len(); n > 0 {
		last = o.marks.at(n).owner
	}
	if owner == last {
		return
	}
	_, mark := o.marks.next()
	*mark = ownerMark{first: ref, owner: owner}
	o.marks.publish()
}

// charge adds to the account of an organization. It does nothing for the owner 0.
func (o *ownership) charge(owner Sym, change ownerAccount) {
	if owner == 0 {
		return
	}
	if o.accounts == nil {
		o.accounts = map[Sym]ownerAccount{}
	}
	account := o.accounts[owner]
	o.accounts[owner] = ownerAccount{held: account.held + change.held, dead: account.dead + change.dead}
}

// chargeVersion charges the tuple version ref to owner. Calls must be in ascending order of ref.
func (g *generation) chargeVersion(ref uint32, owner Sym) {
	g.owners.mark(ref, owner)
	if owner != 0 {
		g.owners.charge(owner, ownerAccount{held: g.bytesOfVersion(ref)})
	}
}

// creditVersion counts the tuple version ref as dead in its owner's account.
func (g *generation) creditVersion(ref uint32) {
	owner := g.owners.ownerOf(ref)
	if owner != 0 {
		g.owners.charge(owner, ownerAccount{dead: g.bytesOfVersion(ref)})
	}
}

// bytesOfVersion estimates the memory of a tuple version, assuming that it shares no names with other
// versions.
func (g *generation) bytesOfVersion(ref uint32) int64 {
	ver := g.versions.at(ref)
	_, object := g.objectName(ver.object)
	_, subject := g.objectName(ver.subject)
	_, context := g.caveat(g.meta(ver).caveat)
	return tupleBytes(object, subject, context)
}

// putRecord adds a record version, charges it to its owner, and returns its reference.
func (g *generation) putRecord(v recordVersion) uint32 {
	g.owners.charge(v.owner, ownerAccount{held: v.bytes()})
	return g.records.put(v)
}

// creditRecord updates the memory accounting when the horizon reaches a record version. The record's previous
// version is now counted as dead. If the version at ref is a deletion, it is counted as dead too.
// creditRecord is idempotent.
func (g *generation) creditRecord(ref uint32) {
	credit := func(v *recordVersion) {
		if v.isDead {
			return
		}
		v.isDead = true
		g.deadRecordBytes += v.bytes()
		g.owners.charge(v.owner, ownerAccount{dead: v.bytes()})
	}
	v := g.records.versions.at(ref)
	if v.older != 0 {
		credit(g.records.versions.at(v.older))
	}
	if v.isDeletion {
		credit(v)
	}
}

// writeOwners writes the owner marks to a snapshot, splitting them into several sections if necessary.
func writeOwners(sw *sectionWriter, owners *ownership, syms *Symbols) {
	var b []byte
	for i := uint32(1); i <= owners.marks.len(); i++ {
		mark := owners.marks.at(i)
		b = binary.AppendUvarint(b, uint64(mark.first))
		b = appendString(b, syms.Name(mark.owner))
		if len(b) >= bytesPerSection || i == owners.marks.len() {
			sw.section(sectionOwners, b)
			b = nil
		}
	}
}

// loadOwners reads a section that writeOwners wrote. The tenant's tuple versions must already be loaded.
func (l *loader) loadOwners(r *reader) error {
	if l.cur == nil {
		return errors.New("owners without a tenant")
	}
	g := l.cur.g
	for len(r.data) > 0 && r.err == nil {
		first := r.uvarint()
		owner := l.readOwner(r)
		previous := uint64(0)
		if n := g.owners.marks.len(); n > 0 {
			previous = uint64(g.owners.marks.at(n).first)
		}
		if r.err == nil && (first <= previous || first > uint64(g.versions.len())) {
			return fmt.Errorf("an owner from tuple version %d on, after one from %d on, of %d versions", first, previous, g.versions.len())
		}
		g.owners.mark(uint32(first), owner)
	}
	return r.end()
}

// readOwner reads the ID of an organization, which is empty for the tenant itself.
func (l *loader) readOwner(r *reader) Sym {
	id := r.string()
	if l.format == oldestSnapshotFormat {
		id = strings.TrimPrefix(id, "organization-manager.organization/")
	}
	return l.cur.g.syms.Intern(id)
}

// chargeLoadedVersions charges each tuple version in a restored generation to its owner.
func (g *generation) chargeLoadedVersions() {
	end := g.versions.len() + 1
	for i := g.owners.marks.len(); i > 0; i-- {
		mark := g.owners.marks.at(i)
		for ref := mark.first; ref < end; ref++ {
			g.owners.charge(mark.owner, ownerAccount{held: g.bytesOfVersion(ref)})
		}
		end = mark.first
	}
}
