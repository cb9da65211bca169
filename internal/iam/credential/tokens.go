package credential

import (
	"bytes"
	"crypto/ed25519"
	"hash/maphash"
	"math/bits"
	"strings"
	"sync/atomic"
)

const (
	defaultTokens = 65_536
	tokenWays     = 8
)

// Tokens verifies IAM tokens and caches the valid ones: verifying a signature takes
// a thousand times as long as a lookup. Its size is bounded. Safe for concurrent use
// without a lock.
type Tokens struct {
	seed maphash.Seed
	sets []tokenSet

	verified atomic.Uint64
	refused  atomic.Uint64
}

// A tokenSet holds tokens with the same upper hash bits. A slot's tag and entry are
// written separately, so a reader may see a tag with the wrong entry. That is
// harmless, because readers compare the whole token.
type tokenSet struct {
	tags    [tokenWays]atomic.Uint32
	entries [tokenWays]atomic.Pointer[tokenEntry]
}

// A tokenEntry is a valid token. Only asked is mutable.
type tokenEntry struct {
	token      string
	claims     Claims
	public     [ed25519.PublicKeySize]byte // the key that verified the signature
	referenced atomic.Bool                 // used since the last search for a free slot
}

// TokenStats are counters since the start.
type TokenStats struct {
	Verified uint64 // verified signatures: valid tokens that were not cached
	Refused  uint64
}

// NewTokens returns a verifier that caches at most this many tokens, rounded up to a
// multiple of eight; 0 = 65,536. A token takes about 700 bytes.
func NewTokens(capacity int) *Tokens {
	if capacity <= 0 {
		capacity = defaultTokens
	}
	return &Tokens{seed: maphash.MakeSeed(), sets: make([]tokenSet, (capacity+tokenWays-1)/tokenWays)}
}

// Verify returns the claims of a token if a key that keyOf returns has signed it. It
// does not check expiry or revocation. The result is shared: do not change it. keyOf
// is called for cached tokens, too: if it no longer returns the key, the token is
// refused; if it returns a different key for the ID, the signature is verified
// again. The error is ErrTokenMalformed, ErrTokenSigningKey or ErrTokenSignature.
func (t *Tokens) Verify(token string, keyOf func(id string) (ed25519.PublicKey, bool)) (*Claims, error) {
	if len(token) > MaxTokenLen {
		return nil, t.refuse(ErrTokenMalformed)
	}
	hash := maphash.String(t.seed, token)
	set := t.set(hash)
	if e := set.find(uint32(hash), token); e != nil {
		public, ok := keyOf(e.claims.SigningKeyID)
		if !ok {
			return nil, t.refuse(ErrTokenSigningKey)
		}
		if bytes.Equal(public, e.public[:]) {
			return &e.claims, nil
		}
	}
	e, err := verify(token, keyOf)
	if err != nil {
		return nil, t.refuse(err)
	}
	t.verified.Add(1)
	set.keep(hash, e)
	return &e.claims, nil
}

// verify verifies the signature.
func verify(token string, keyOf func(id string) (ed25519.PublicKey, bool)) (*tokenEntry, error) {
	claims, signed, signature, ok := parseToken(token)
	if !ok {
		return nil, ErrTokenMalformed
	}
	public, ok := keyOf(claims.SigningKeyID)
	if !ok {
		return nil, ErrTokenSigningKey
	}
	// ed25519.Verify panics on keys of the wrong length.
	if len(public) != ed25519.PublicKeySize || !ed25519.Verify(public, []byte(signed), signature) {
		return nil, ErrTokenSignature
	}
	return &tokenEntry{token: strings.Clone(token), claims: claims, public: [32]byte(public)}, nil
}

func (t *Tokens) refuse(err error) error {
	t.refused.Add(1)
	return err
}

func (t *Tokens) Stats() TokenStats {
	return TokenStats{Verified: t.verified.Load(), Refused: t.refused.Load()}
}

// set selects a set by the upper half of hash. Tags use the lower half.
func (t *Tokens) set(hash uint64) *tokenSet {
	i, _ := bits.Mul64(hash, uint64(len(t.sets)))
	return &t.sets[i]
}

// find compares the whole token. The comparison is not constant-time, but reveals
// nothing: a different text reaches it only if the tags collide, which has a
// probability of 2^-32 under a secret seed.
func (s *tokenSet) find(tag uint32, token string) *tokenEntry {
	for i := range s.tags {
		if s.tags[i].Load() != tag {
			continue
		}
		if e := s.entries[i].Load(); e != nil && e.token == token {
			if !e.referenced.Load() { // written once, so that readers can share the cache line
				e.referenced.Store(true)
			}
			return e
		}
	}
	return nil
}

// keep stores e in the slot of the same token, a free slot, or one that was not used
// since the set was last full.
func (s *tokenSet) keep(hash uint64, e *tokenEntry) {
	victim := -1
	for i := range s.entries {
		old := s.entries[i].Load()
		if old == nil || old.token == e.token {
			victim = i
			break
		}
		if victim < 0 && !old.referenced.Load() {
			victim = i
		}
	}
	if victim < 0 {
		victim = int(hash % tokenWays)
		for i := range s.entries {
			s.entries[i].Load().referenced.Store(false)
		}
	}
	s.entries[victim].Store(e)
	s.tags[victim].Store(uint32(hash))
}
