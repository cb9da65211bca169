package oidc

import (
	"cmp"
	"context"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
)

const (
	maxIssuers   = 1000
	maxKeys      = 100            // of one issuer
	maxRSABits   = 8192           // the time to verify a token grows with the square
	maxKeyText   = 1024           // bytes of a key's ID, algorithm and use
	maxMetadata  = 16 << 10       // bytes of the fields of an issuer's configuration that are kept
	refreshAfter = time.Hour      // age of keys at which they are fetched again
	maxAge       = 24 * time.Hour // age up to which keys are used while the issuer is down
	retryAfter   = time.Minute    // between two fetches for an unknown key or after an error
)

// keyCache caches the keys of issuers.
type keyCache struct {
	client  *http.Client
	allowed []string
	now     func() time.Time

	mu      sync.Mutex
	issuers map[source]*issuer // guarded by mu
}

// source says where keys come from.
type source struct {
	url      string
	isKeySet bool // url is a key set, not an issuer whose configuration names one
}

// issuer has the keys of one issuer.
type issuer struct {
	source

	mu       sync.Mutex // guards the rest
	used     time.Time
	keys     []jose.JSONWebKey // nil = none yet
	config   Metadata          // fetched with keys
	fetched  time.Time         // when keys were fetched
	tried    time.Time         // when the last fetch began
	err      error             // of the last fetch
	fetching chan struct{}     // closed at the end of the fetch under way; nil = there is none
}

func newKeyCache(client *http.Client, allowed []string, now func() time.Time) *keyCache {
	return &keyCache{client: client, allowed: allowed, now: now, issuers: map[source]*issuer{}}
}

// find returns the key with that ID for an algorithm. A token without a key ID needs an
// issuer with a single key.
func (c *keyCache) find(ctx context.Context, from source, id, algorithm string) (any, error) {
	i := c.issuer(from)
	if err := c.refresh(ctx, i, func() bool { return i.key(id, algorithm) != nil }); err != nil {
		return nil, err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if key := i.key(id, algorithm); key != nil {
		return key, nil
	}
	if i.keys == nil {
		return nil, fmt.Errorf("keys of issuer %s: %w", i.url, i.err)
	}
	return nil, &Error{Err: fmt.Errorf("issuer %s has no key %q for %s", i.url, id, algorithm)}
}

// metadata returns the configuration of an issuer.
func (c *keyCache) metadata(ctx context.Context, url string) (Metadata, error) {
	i := c.issuer(source{url: url})
	if err := c.refresh(ctx, i, func() bool { return i.keys != nil }); err != nil {
		return Metadata{}, err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.keys == nil {
		return Metadata{}, cmp.Or(i.err, errors.New("it is too old"))
	}
	return i.config, nil
}

// refresh waits for a fetch, unless the issuer has what the caller needs and it is recent, or the
// last attempt is. It calls has with i.mu held.
func (c *keyCache) refresh(ctx context.Context, i *issuer, has func() bool) error {
	i.mu.Lock()
	now := c.now()
	i.used = now
	switch {
	case i.keys != nil && now.Sub(i.fetched) >= maxAge:
		i.keys = nil
	case has() && now.Sub(i.fetched) < refreshAfter:
		i.mu.Unlock()
		return nil
	}
	if i.fetching == nil && (i.tried.IsZero() || now.Sub(i.tried) >= retryAfter) {
		i.tried, i.fetching = now, make(chan struct{})
		go c.fetch(i)
	}
	fetching := i.fetching
	i.mu.Unlock()
	if fetching != nil { // also for an old key: the issuer may have removed it since, because it was stolen
		select {
		case <-fetching:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// key returns a key, nil if there is none. i.mu is held.
func (i *issuer) key(id, algorithm string) any {
	var found any
	for _, k := range i.keys {
		if id != "" && k.KeyID != id || k.Use != "" && k.Use != "sig" || k.Algorithm != "" && k.Algorithm != algorithm {
			continue
		}
		if found != nil {
			return nil // ambiguous
		}
		found = k.Key
	}
	return found
}

// issuer returns the entry of an issuer, in the place of the least recently used one if
// there are too many.
func (c *keyCache) issuer(from source) *issuer {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := c.issuers[from]; i != nil {
		return i
	}
	if len(c.issuers) >= maxIssuers {
		var oldest *issuer
		var since time.Time
		for _, i := range c.issuers {
			i.mu.Lock()
			if oldest == nil || i.used.Before(since) {
				oldest, since = i, i.used
			}
			i.mu.Unlock()
		}
		delete(c.issuers, oldest.source)
	}
	i := &issuer{source: from, used: c.now()}
	c.issuers[from] = i
	return i
}

// fetch updates the keys of an issuer. It does not depend on the request that started it,
// because others wait for it, too.
func (c *keyCache) fetch(i *issuer) {
	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	defer cancel()
	keys, config, err := c.download(ctx, i.source)
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.err = err; err == nil {
		i.keys, i.config, i.fetched = keys, config, c.now()
	}
	close(i.fetching)
	i.fetching = nil
}

// download reads a key set, and before that the configuration of the issuer unless the
// address of its key set is known (OpenID Connect Discovery 1.0, section 4).
func (c *keyCache) download(ctx context.Context, from source) (keys []jose.JSONWebKey, config Metadata, err error) {
	config = Metadata{KeySetURL: from.url}
	if !from.isKeySet {
		if config, err = discover(ctx, c.client, c.checkURL, from.url); err != nil {
			return nil, config, err
		}
		if text, _ := json.Marshal(config); len(text) > maxMetadata { // strings can always be encoded
			return nil, Metadata{}, fmt.Errorf("its configuration has more than %d bytes", maxMetadata)
		}
	}
	keys, err = c.downloadKeySet(ctx, config.KeySetURL)
	return keys, config, err
}

func (c *keyCache) downloadKeySet(ctx context.Context, keySet string) ([]jose.JSONWebKey, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := getJSON(ctx, c.client, c.checkURL, keySet, "", &set); err != nil {
		return nil, err
	}
	if len(set.Keys) > maxKeys {
		return nil, fmt.Errorf("its key set has %d keys, at most %d are allowed", len(set.Keys), maxKeys)
	}
	var keys []jose.JSONWebKey
	for _, data := range set.Keys {
		// A key of an unknown type does not make the others unusable (RFC 7517, section 5).
		var k jose.JSONWebKey
		if json.Unmarshal(data, &k) == nil && k.IsPublic() && k.Valid() && isSmall(&k) {
			keys = append(keys, jose.JSONWebKey{Key: k.Key, KeyID: k.KeyID, Algorithm: k.Algorithm, Use: k.Use}) // without certificates
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("its key set has no supported key")
	}
	return keys, nil
}

// isSmall reports whether a key is cheap to keep and to use. Users choose issuers, and so their keys.
func isSmall(k *jose.JSONWebKey) bool {
	public, isRSA := k.Key.(*rsa.PublicKey)
	return len(k.KeyID)+len(k.Algorithm)+len(k.Use) <= maxKeyText && (!isRSA || public.N.BitLen() <= maxRSABits)
}

func (c *keyCache) checkURL(r *http.Request) error { return checkURL(r, c.allowed) }
