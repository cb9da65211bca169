package server

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/authz"
)

const (
	keyPrefix = "pk1_"
	keyBytes  = 32   // random bytes in a key made by NewKey
	maxKeyLen = 256  // maximum length of any key, in bytes
	maxKeys   = 1024 // maximum number of lines in a keys file
)

// NewKey generates a random key for the named client. It returns the key and a line to add to
// Config.KeysFile. The client sends the key as its bearer token. The line holds only the key's hash.
//
// Restrictions use the syntax of the keys file, such as "scopes=check" or "tenants=shop". Without
// restrictions, the client may do everything. NewKey fails if the name or a restriction is invalid.
func NewKey(name string, restrictions ...string) (key, line string, err error) {
	var random [keyBytes]byte
	rand.Read(random[:]) // never fails
	key = keyPrefix + base64.RawURLEncoding.EncodeToString(random[:])
	line, err = KeyLine(name, key, restrictions...)
	if err != nil {
		return "", "", err
	}
	return key, line, nil
}

// KeyLine is like NewKey, but returns the line for an existing key. The key must consist of 1 to 256
// printable ASCII characters. KeyLine fails if an argument is invalid or if an "expires-at=" restriction lies
// in the past.
func KeyLine(name, key string, restrictions ...string) (string, error) {
	if err := checkKeyName(name); err != nil {
		return "", err
	}
	isUnprintable := func(r rune) bool { return r < ' ' || r > '~' }
	if key == "" || len(key) > maxKeyLen || key != strings.TrimSpace(key) || strings.ContainsFunc(key, isUnprintable) {
		return "", fmt.Errorf("a key must be one line of 1 to %d printable ASCII characters", maxKeyLen)
	}
	privileges, err := parsePrivileges(restrictions)
	if err != nil {
		return "", err
	}
	if privileges != nil && !privileges.Expires.IsZero() && privileges.Expires.Before(time.Now()) {
		return "", fmt.Errorf("expires-at=%s is in the past", privileges.Expires.Format(time.RFC3339))
	}
	return strings.Join(append([]string{nameAndHash(name, key)}, restrictions...), " "), nil
}

// nameAndHash returns the first two words of a key's line: its name and its hash in hexadecimal.
func nameAndHash(name, key string) string {
	sum := sha256.Sum256([]byte(key))
	return name + " " + hex.EncodeToString(sum[:])
}

// keyName matches the valid names of keys.
var keyName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$`)

func checkKeyName(name string) error {
	if !keyName.MatchString(name) || name == "anonymous" {
		return fmt.Errorf("%q is not a valid name for a key: use 1 to 64 letters, digits, '.', '_', '@' and '-', and not \"anonymous\"", name)
	}
	return nil
}

// A keyTable maps the SHA-256 hashes of keys to their callers. Its three slices are parallel. Keys
// made by NewKey have 256 random bits, so they need no slow password hash.
type keyTable struct {
	hashes  [][4]uint64
	clients []authz.Caller
	lastUse []*atomic.Int64 // Unix seconds
}

// hashWords splits a hash into four 64-bit words, which are fast to compare.
func hashWords(sum [sha256.Size]byte) (w [4]uint64) {
	for i := range w {
		w[i] = binary.LittleEndian.Uint64(sum[8*i:])
	}
	return w
}

// verify returns the client that has this key, and records the time of use. To prevent timing attacks, it
// always compares the key's hash with every stored hash, without branching.
func (t *keyTable) verify(key string) (authz.Caller, bool) {
	if len(key) > maxKeyLen {
		return authz.Caller{}, false
	}
	var text [maxKeyLen]byte // keeps the conversion off the heap
	given := hashWords(sha256.Sum256(text[:copy(text[:], key)]))
	// found is the 1-based index of the matching hash, or 0 if no hash matches.
	found := uint64(0)
	for i := range t.hashes {
		h := &t.hashes[i]
		differ := h[0] ^ given[0] | h[1] ^ given[1] | h[2] ^ given[2] | h[3] ^ given[3]
		// Compute a match without branching: 1 if the hashes are the same, and 0 otherwise. Negating it gives
		// a mask of all ones or all zeros.
		equal := (differ|-differ)>>63 ^ 1
		found |= -equal & uint64(i+1)
	}
	if found == 0 {
		return authz.Caller{}, false
	}
	// Store at most once per second, to avoid cache line contention between CPUs.
	if now, last := time.Now().Unix(), t.lastUse[found-1]; last.Load() != now {
		last.Store(now)
	}
	return t.clients[found-1], true
}
