package iam

import (
	"crypto/sha256"
	"encoding/binary"
	"hash/maphash"
	"sync/atomic"
	"unsafe"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// Size of the cache.
const (
	callerSets = 1 << 12
	callerWays = 4
)

// callerKey is the address of a token's claims, which are the same while the token
// cache holds them, or else the hash of an API key or a subject.
type callerKey struct {
	claims  *credential.Claims
	apiKey  [sha256.Size]byte
	subject Subject
	signer  string // ID of an access key whose signature has been verified
}

// callerCache caches callers with the records that they were derived from. An entry
// is valid while the same record values, compared by address, are stored. Entries
// are evicted only to make room. Safe for concurrent use without a lock.
type callerCache struct {
	seed maphash.Seed
	sets [callerSets]callerSet
	next atomic.Uint32 // the slot to replace next when a set is full
}

type callerSet [callerWays]atomic.Pointer[cachedCaller]

// cachedCaller is immutable except for checkedAt.
type cachedCaller struct {
	key     callerKey
	caller  *Caller
	records []recordValue // in the order of caller.dependsOn

	checkedAt atomic.Uint64 // state of the store for which the records were last compared, 0 = none
}

// recordValue is the value of a record. Holding it prevents garbage collection, so no
// other value can have the same address.
type recordValue struct {
	value []byte
	found bool
}

func (k *callerCache) set(key callerKey) *callerSet {
	var h uint64
	switch {
	case key.claims != nil:
		h = maphash.Comparable(k.seed, key.claims)
	case key.signer != "":
		h = maphash.String(k.seed, key.signer)
	case key.subject == Subject{}:
		h = binary.LittleEndian.Uint64(key.apiKey[:])
	default:
		h = maphash.String(k.seed, key.subject.ID)
	}
	return &k.sets[h%callerSets]
}

// find returns the caller if its records are unchanged at v.
func (k *callerCache) find(v *authz.ReservedView, key callerKey) *Caller {
	set := k.set(key)
	for i := range set {
		if known := set[i].Load(); known != nil && known.key == key {
			if known.isValidAt(v) {
				return known.caller
			}
			return nil
		}
	}
	return nil
}

func (k *cachedCaller) isValidAt(v *authz.ReservedView) bool {
	c := k.caller
	if c.until != 0 && c.until <= v.Time {
		return false
	}
	stateID := v.StateID()
	if stateID != 0 && stateID == k.checkedAt.Load() {
		return true
	}
	for i := range c.dependsOn {
		value, found := v.Record(c.dependsOn[i].Record)
		if seen := &k.records[i]; found != seen.found || len(value) != len(seen.value) || unsafe.SliceData(value) != unsafe.SliceData(seen.value) {
			return false
		}
	}
	k.checkedAt.Store(stateID)
	return true
}

// put caches a caller that was derived at v.
func (k *callerCache) put(v *authz.ReservedView, key callerKey, c *Caller) {
	known := &cachedCaller{key: key, caller: c, records: make([]recordValue, len(c.dependsOn))}
	for i := range c.dependsOn {
		known.records[i].value, known.records[i].found = v.Record(c.dependsOn[i].Record)
	}
	set := k.set(key)
	at := int(k.next.Add(1) % callerWays)
	for i := range set {
		if old := set[i].Load(); old == nil || old.key == key {
			at = i
			break
		}
	}
	set[at].Store(known)
}
