package store

import (
	"cmp"
	"hash/maphash"
	"iter"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// A recordVersion is one version of a record. A record is a value that a tenant stores under a key, such as
// its schema. Once a version is published, only its isDead and newer fields may change.
type recordVersion struct {
	key   string
	value []byte
	// created is the revision that wrote this version.
	created uint64
	// isDeletion is set if this version records the deletion of the key.
	isDeletion bool
	// isDead is set once the version's memory counts as dead. Only the writer accesses it.
	isDead bool
	// owner is the organization that wrote this version, or 0.
	owner Sym
	// older refers to the record's previous version, or is 0 if there is none.
	older uint32
	// newer refers to the record's next version, or is 0 if there is none. Only the writer accesses it.
	newer uint32
}

// records holds all versions of a tenant's records. There may be one writer, and readers need no lock.
type records struct {
	versions slab[recordVersion]
	// index maps each key to the reference of its newest version.
	index shardedTable
	// bytes is the memory that all versions take. Only the writer accesses it.
	bytes int64
}

func hashKey(key string) uint64 { return mix(mixSeed, maphash.String(hashSeed, key), 0) }

// newest returns the reference of the newest version of key, or 0 if there is none.
func (r *records) newest(key string) uint32 {
	p := r.index.probe(hashKey(key))
	for ref := p.next(); ref != 0; ref = p.next() {
		if r.versions.at(ref).key == key {
			return ref
		}
	}
	return 0
}

// put adds a version and returns its reference. If a key gets several versions at the same revision,
// views see the last one.
func (r *records) put(v recordVersion) uint32 {
	v.older = r.newest(v.key)
	ref, e := r.versions.next()
	*e = v
	r.versions.publish()
	r.bytes += v.bytes()
	if v.older != 0 {
		r.versions.at(v.older).newer = ref
		r.index.replace(hashKey(v.key), v.older, ref)
	} else {
		r.index.insert(hashKey(v.key), ref)
	}
	return ref
}

// at returns the version of key that is visible at rev, or nil if the record does not exist at rev.
func (r *records) at(key string, rev uint64) *recordVersion {
	for ref := r.newest(key); ref != 0; {
		v := r.versions.at(ref)
		if v.created <= rev {
			if v.isDeletion {
				return nil
			}
			return v
		}
		ref = v.older
	}
	return nil
}

// writeRevisions returns the revisions <= rev at which a record was written, newest first. The list ends with
// the write that was current at the horizon. If one revision changed the record several times, only the last
// change counts.
func (r *records) writeRevisions(key string, horizon, rev uint64) []uint64 {
	var out []uint64
	later := uint64(0)
	for ref := r.newest(key); ref != 0; {
		v := r.versions.at(ref)
		ref = v.older
		if v.created > rev || v.created == later {
			continue
		}
		later = v.created
		if !v.isDeletion {
			out = append(out, v.created)
		}
		if v.created <= horizon {
			break
		}
	}
	return out
}

// lastChange returns the revision of the newest version of key, or 0 if there is none.
func (r *records) lastChange(key string) uint64 {
	if ref := r.newest(key); ref != 0 {
		return r.versions.at(ref).created
	}
	return 0
}

// retained returns the record versions that a snapshot must contain, ordered by key and revision. See
// retainedUnordered.
func (r *records) retained(last uint32, horizon uint64) []*recordVersion {
	return slices.SortedFunc(r.retainedUnordered(last, horizon, pace.Unpaced()), func(a, b *recordVersion) int {
		return cmp.Or(strings.Compare(a.key, b.key), cmp.Compare(a.created, b.created))
	})
}

// retainedUnordered yields the record versions that are still needed. These are the versions that a view at
// or above the horizon can see, plus the deletions above the horizon. If one revision changed a record
// several times, only the last change is included.
//
// Versions with ref > last are ignored, so concurrent writes do not affect the result. The cutoff must fall
// on a revision boundary.
func (r *records) retainedUnordered(last uint32, horizon uint64, pacer *pace.Pacer) iter.Seq[*recordVersion] {
	return func(yield func(*recordVersion) bool) {
		// hidden is the set of versions that no view can see. Each was overwritten either at or below the
		// horizon, or in the same revision that wrote it.
		hidden := newRefSet(last)
		for ref := last; ref > 0; ref-- {
			pacer.Step(stepsPerElement)
			v := r.versions.at(ref)
			if v.older != 0 && (v.created <= horizon || v.created == r.versions.at(v.older).created) {
				hidden.add(v.older)
			}

			if hidden.has(ref) || (v.isDeletion && v.created <= horizon) {
				continue
			}
			if !yield(v) {
				return
			}
		}
	}
}

// Records yields the records whose keys start with prefix, ordered by key. The values are shared and must not
// be changed. Records is slow for large tenants, because it reads every record version.
func (v View) Records(prefix string) iter.Seq2[string, []byte] {
	return func(yield func(key string, value []byte) bool) {
		for _, key := range v.g.records.keys(prefix) {
			if r := v.g.records.at(key, v.rev); r != nil && !yield(key, r.value) {
				return
			}
		}
	}
}

// keys returns the sorted keys that start with prefix, including the keys of deleted records.
func (r *records) keys(prefix string) []string {
	var out []string
	for ref := uint32(1); ref <= r.versions.len(); ref++ {
		if v := r.versions.at(ref); v.older == 0 && strings.HasPrefix(v.key, prefix) {
			out = append(out, v.key)
		}
	}
	slices.Sort(out)
	return out
}
