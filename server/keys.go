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

	"github.com/pemba-authz/pemba/internal/api/guard"
)

const (
	keyPrefix = "pk1_"
	keyBytes  = 32  // of randomness in a key
	maxKeyLen = 256 // a longer text is no key
	maxKeys   = 1024
)

// NewKey makes a key for the client called name, and the line of a keys file for it.
// restrictions are words of that line, such as "may=check"; without any, the client may do
// everything.
func NewKey(name string, restrictions ...string) (key, line string, err error) {
	var random [keyBytes]byte
	rand.Read(random[:]) // never fails
	key = keyPrefix + base64.RawURLEncoding.EncodeToString(random[:])
	if line, err = KeyLine(name, key, restrictions...); err != nil {
		return "", "", err
	}
	return key, line, nil
}

// KeyLine returns the line of a keys file for a key that clients already have. See NewKey.
func KeyLine(name, key string, restrictions ...string) (string, error) {
	if err := checkKeyName(name); err != nil {
		return "", err
	}
	if key == "" || len(key) > maxKeyLen || key != strings.TrimSpace(key) || strings.ContainsFunc(key, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", fmt.Errorf("a key must be one line of 1 to %d printable ASCII characters", maxKeyLen)
	}
	rights, err := parseRights(restrictions)
	if err != nil {
		return "", err
	}
	if rights != nil && !rights.Expires.IsZero() && rights.Expires.Before(time.Now()) {
		return "", fmt.Errorf("expires=%s is in the past", rights.Expires.Format(time.RFC3339))
	}
	return strings.Join(append([]string{keyLine(name, key)}, restrictions...), " "), nil
}

func keyLine(name, key string) string {
	sum := sha256.Sum256([]byte(key))
	return name + " " + hex.EncodeToString(sum[:])
}

// keyName is what a key may be called.
var keyName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$`)

func checkKeyName(name string) error {
	if !keyName.MatchString(name) || name == "anonymous" {
		return fmt.Errorf("%q is not a valid name for a key: use 1 to 64 letters, digits, '.', '_', '@' and '-', and not \"anonymous\"", name)
	}
	return nil
}

// keyTable holds the hashes of keys and whose they are. Those of NewKey have 256 random bits,
// so they need no slow hash.
type keyTable struct {
	hashes  [][4]uint64
	clients []guard.Caller  // of hashes; a client may have several keys
	lastUse []*atomic.Int64 // of hashes, as Unix time
}

func words(sum [sha256.Size]byte) (w [4]uint64) {
	for i := range w {
		w[i] = binary.LittleEndian.Uint64(sum[8*i:])
	}
	return w
}

// verify returns the client that has this key, and notes the use. It compares all hashes without
// branches, so that its duration says nothing about other keys.
func (t *keyTable) verify(key string) (guard.Caller, bool) {
	if len(key) > maxKeyLen {
		return guard.Caller{}, false
	}
	var text [maxKeyLen]byte // keeps the conversion off the heap
	asked := words(sha256.Sum256(text[:copy(text[:], key)]))
	found := uint64(0) // index of the equal one, plus 1
	for i := range t.hashes {
		h := &t.hashes[i]
		differ := h[0] ^ asked[0] | h[1] ^ asked[1] | h[2] ^ asked[2] | h[3] ^ asked[3]
		equal := (differ|-differ)>>63 ^ 1
		found |= -equal & uint64(i+1)
	}
	if found == 0 {
		return guard.Caller{}, false
	}
	if now, last := time.Now().Unix(), t.lastUse[found-1]; last.Load() != now { // processors rarely write to the same cache line
		last.Store(now)
	}
	return t.clients[found-1], true
}
