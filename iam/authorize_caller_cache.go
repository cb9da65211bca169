package iam

import (
	"crypto/sha256"
	"encoding/binary"
	"hash/maphash"
	"sync/atomic"
	"unsafe"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
)

// The cache is set-associative: a key hashes to one of callerSets sets, and each set has
// callerWays slots.
const (
	callerSets = 1 << 12
	callerWays = 4
)

// callerKey identifies a cached caller. Exactly one field is set, depending on how the
// caller was authenticated.
type callerKey struct {
	// claims identifies an IAM token. The token cache returns the same pointer for as long
	// as it holds the token.
	claims *credential.Claims
	// apiKey is the hash of an API key's secret.
	apiKey [sha256.Size]byte
	// subject is a subject that another service has authenticated.
	subject Subject
	// signer is the ID of an access key whose signature has been verified.
	signer string
}

// callerCache caches authenticated callers. Each entry remembers the records that were read during
// authentication, and is valid as long as they are unchanged. Record values are immutable, so comparing their
// addresses is enough to detect a change. Entries are evicted only to make room. The cache is lock-free and
// safe for concurrent use.
type callerCache struct {
	seed maphash.Seed
	sets [callerSets]callerSet
	next atomic.Uint32 // the slot to replace next when a set is full
}

type callerSet [callerWays]atomic.Pointer[cachedCaller]

// cachedCaller is an entry of a callerCache. It is immutable except for checkedAt.
type cachedCaller struct {
	key    callerKey
	caller *Principal
	// records holds the value of each record in caller.dependsOn at the time the caller was cached.
	records []recordValue

	// checkedAt is the StateID of the last view in which the entry was validated, or 0. The entry need not be
	// validated again for a view with the same StateID.
	checkedAt atomic.Uint64
}

// recordValue is the value of a record at the time when a caller was cached. Keeping a reference prevents
// garbage collection, so no other value can be allocated at the same address.
type recordValue struct {
	value []byte
	found bool
}

// set returns the set of slots that a key hashes to.
func (c *callerCache) set(key callerKey) *callerSet {
	var h uint64
	switch {
	case key.claims != nil:
		h = maphash.Comparable(c.seed, key.claims)
	case key.signer != "":
		h = maphash.String(c.seed, key.signer)
	case key.subject == Subject{}:
		// The hash of an API key is already uniformly distributed.
		h = binary.LittleEndian.Uint64(key.apiKey[:])
	default:
		h = maphash.String(c.seed, key.subject.ID)
	}
	return &c.sets[h%callerSets]
}

// find returns the cached caller for key. It returns nil if the entry is missing or is not valid at v.
func (c *callerCache) find(v *authz.ReservedView, key callerKey) *Principal {
	set := c.set(key)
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

// isValidAt reports whether the caller has not expired and its records are unchanged at v.
func (cached *cachedCaller) isValidAt(v *authz.ReservedView) bool {
	c := cached.caller
	if c.validUntil != 0 && c.validUntil <= v.Time {
		return false
	}
	stateID := v.StateID()
	if stateID != 0 && stateID == cached.checkedAt.Load() {
		return true
	}
	for i := range c.dependsOn {
		value, found := v.Record(c.dependsOn[i].Record)
		seen := &cached.records[i]
		if found != seen.found || len(value) != len(seen.value) || unsafe.SliceData(value) != unsafe.SliceData(seen.value) {
			return false
		}
	}
	cached.checkedAt.Store(stateID)
	return true
}

// put caches a caller that was authenticated at v.
func (c *callerCache) put(v *authz.ReservedView, key callerKey, p *Principal) {
	known := &cachedCaller{key: key, caller: p, records: make([]recordValue, len(p.dependsOn))}
	for i := range p.dependsOn {
		known.records[i].value, known.records[i].found = v.Record(p.dependsOn[i].Record)
	}
	set := c.set(key)
	slot := int(c.next.Add(1) % callerWays)
	for i := range set {
		if old := set[i].Load(); old == nil || old.key == key {
			slot = i
			break
		}
	}
	set[slot].Store(known)
}
