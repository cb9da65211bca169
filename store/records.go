package store

import (
	"hash/maphash"
	"slices"
	"strings"
)

// recordVersion is one version of a named record. All fields but newer are
// immutable once published.
type recordVersion struct {
	key        string
	value      []byte
	created    uint64
	isDeletion bool   // this version is a deletion
	older      uint32 // previous version of the same key
	newer      uint32 // writer only: the next version, 0 if this is the newest
}

// records holds a tenant's named records with their versions. One writer,
// lock-free readers.
type records struct {
	versions slab[recordVersion]
	index    table // key -> newest version
	bytes    int64 // writer only: memory of all versions
}

func hashKey(key string) uint64 { return mix(mixSeed, maphash.String(hashSeed, key), 0) }

// newest returns the newest version of key, 0 if there is none.
func (r *records) newest(key string) uint32 {
	p := r.index.probe(hashKey(key))
	for ref := p.next(); ref != 0; ref = p.next() {
		if r.versions.at(ref).key == key {
			return ref
		}
	}
	return 0
}

// put adds a version. If two versions have the same revision, views see the
// second one.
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

// at returns the version of key that is visible at rev, nil if there is none.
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

// writeRevisions returns the revisions up to rev that wrote key, newest first: all
// above the horizon and at most one at or below it. If a revision wrote key
// several times, the last change counts.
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

// lastChange returns the revision of the newest version of key, 0 if there is
// none.
func (r *records) lastChange(key string) uint64 {
	if ref := r.newest(key); ref != 0 {
		return r.versions.at(ref).created
	}
	return 0
}

// heads lists the newest version of each key, ordered by key.
func (r *records) heads() []uint32 {
	var out []uint32
	for ref := uint32(1); ref <= r.versions.len(); ref++ {
		if r.newest(r.versions.at(ref).key) == ref {
			out = append(out, ref)
		}
	}
	slices.SortFunc(out, func(a, b uint32) int {
		return strings.Compare(r.versions.at(a).key, r.versions.at(b).key)
	})
	return out
}

// retained lists the versions that views at or above the horizon can see, and
// the deletions above it, ordered by key and revision. Of several versions of a
// key at one revision it lists the last.
func (r *records) retained(horizon, rev uint64) []*recordVersion {
	var out []*recordVersion
	for _, ref := range r.heads() {
		start := len(out)
		later := uint64(0)
		for ; ref != 0; ref = r.versions.at(ref).older {
			v := r.versions.at(ref)
			if v.created > rev || v.created == later {
				continue
			}
			later = v.created
			if v.created > horizon || !v.isDeletion {
				out = append(out, v)
			}
			if v.created <= horizon {
				break
			}
		}
		slices.Reverse(out[start:])
	}
	return out
}
