package store

import (
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// expiryBlock is the number of consecutive tuple versions that one expiryIndex element covers.
const expiryBlock = 1024

// An expiryIndex finds expired tuples without reading all tuples. It divides the tuple versions into
// fixed-size blocks, and stores one time per block. No live version in the block expires before that time.
// The value 0 means that none of them ever expires.
//
// The index affects no query result and may differ between nodes. Only the writer accesses it.
type expiryIndex []int64

// add records when the tuple version ref expires.
func (x *expiryIndex) add(ref uint32, expires int64) {
	block := int(ref / expiryBlock)
	if missing := block + 1 - len(*x); missing > 0 {
		*x = append(*x, make([]int64, missing)...)
	}
	if bound := &(*x)[block]; *bound == 0 || expires < *bound {
		*bound = expires
	}
}

// Expired returns the keys of a tenant's expired tuples, oldest tuple first. It returns at most limit keys.
// now is the current time in Unix nanoseconds.
//
// Expired uses an index to skip most unexpired tuples. It blocks the writer only briefly, for one block of
// 1,024 versions at a time.
func (s *Store) Expired(tenant string, now int64, limit int) []tuple.Key {
	return s.ExpiredBetween(tenant, 0, now, limit)
}

// ExpiredBetween is like Expired, but returns only tuples whose expiry is in the interval (since, now].
func (s *Store) ExpiredBetween(tenant string, since, now int64, limit int) []tuple.Key {
	var keys []tuple.Key
	for block, more := 0, true; more && len(keys) < limit; block++ {
		s.writeMu.Lock()
		if ts := s.state.Load().tenant(tenant); ts == nil {
			more = false
		} else {
			g := ts.gen.Load()
			block, more = g.expiries.nextExpired(block, now)
			if more {
				keys = g.appendExpired(keys, block, since, now)
			}
		}
		s.writeMu.Unlock()
	}
	return keys[:min(len(keys), limit)]
}

// NextExpiry returns the earliest time at which one of the tenant's tuples could expire, in Unix nanoseconds.
// exists is false if no tuple expires. The result may be too early, because deleting a tuple does not update
// the expiry index. Calling Expired with a later time corrects the index.
func (s *Store) NextExpiry(tenant string) (at int64, exists bool) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	ts := s.state.Load().tenant(tenant)
	if ts == nil {
		return 0, false
	}
	for _, bound := range ts.gen.Load().expiries {
		if bound != 0 && (at == 0 || bound < at) {
			at = bound
		}
	}
	return at, at != 0
}

// nextExpired returns the first block >= from that may contain an expired tuple. ok is false if there is no
// such block.
func (x expiryIndex) nextExpired(from int, now int64) (block int, ok bool) {
	i := slices.IndexFunc(x[min(from, len(x)):], func(bound int64) bool { return bound != 0 && bound <= now })
	return from + i, i >= 0
}

// appendExpired appends the keys of the block's live tuples whose expiry is in (since, now]. It also
// recomputes the block's element in the expiry index.
func (g *generation) appendExpired(keys []tuple.Key, block int, since, now int64) []tuple.Key {
	g.expiries[block] = 0
	first := uint32(block) * expiryBlock
	for ref := max(first, 1); ref <= min(first+expiryBlock-1, g.versions.len()); ref++ {
		ver := g.versions.at(ref)
		if meta := g.meta(ver); meta.expires != 0 && meta.deleted.Load() == 0 {
			g.expiries.add(ref, meta.expires)
			if since < meta.expires && meta.expires <= now {
				keys = append(keys, View{g: g}.Tuple(g.value(ver)).Key())
			}
		}
	}
	return keys
}

// DeleteExpired returns commands that delete the expired tuples with the given keys. It uses c as a template,
// and packs as many deletions into each command as the limits allow.
//
// A tuple may be renewed before its command is applied. In that case the whole command fails with
// CodePrecondition and deletes nothing.
func DeleteExpired(c Command, keys []tuple.Key) []Command {
	var out []Command
	size := 0
	for _, k := range keys {
		if len(out) == 0 || size > MaxCommandBytes/2 || len(out[len(out)-1].Updates) == MaxPreconditions {
			out = append(out, c)
			size = 0
		}
		last := &out[len(out)-1]
		last.Preconditions = append(last.Preconditions, Precondition{Kind: PreTuplesAbsent, Filter: k.Filter()})
		last.Updates = append(last.Updates, Update{Op: OpDelete, Tuple: tuple.Tuple{Object: k.Object, Relation: k.Relation, Subject: k.Subject}})
		// The key is encoded twice, in the precondition and in the update, plus length prefixes.
		const prefixBytes = 32
		size += 2*len(k.String()) + prefixBytes
	}
	return out
}
