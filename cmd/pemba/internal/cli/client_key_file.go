package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/wait"
)

const (
	// rereadInterval is how long the content of a key file is cached before the file is read again.
	rereadInterval = time.Second
	// rejectionDelay is the delay before retrying a request whose key was rejected.
	rejectionDelay = 250 * time.Millisecond
)

// A keyFile supplies the key or token from a file that may be rotated while a command runs. It is safe for
// concurrent use.
//
// During a rotation, the file may be updated before or after the server, or be read while it is half written.
// So if the server rejects the key from the file, the keyFile falls back to the last accepted key. If the
// server rejects that key too, it tries the file again.
type keyFile struct {
	name string
	// retryTimeout is how long requests are retried while the server rejects every key.
	retryTimeout time.Duration

	// mu guards the fields below.
	mu sync.Mutex
	// key is the key for the next request.
	key string
	// accepted is the last key that the server accepted, and rejected is the last key that it rejected.
	accepted, rejected string
	readAt             time.Time
	// rejectedSince is when the current series of rejections began. It is reset to zero when a key is
	// accepted.
	rejectedSince time.Time
}

// openKeyFile reads a key file for the first time.
func openKeyFile(name string, retryTimeout time.Duration) (*keyFile, error) {
	key, err := readKeyFile(name)
	if err != nil {
		return nil, err
	}
	return &keyFile{name: name, retryTimeout: retryTimeout, key: key, readAt: time.Now()}, nil
}

func readKeyFile(name string) (string, error) {
	data, err := system.ReadFile(name)
	if err != nil {
		return "", err
	}
	key := strings.TrimSpace(string(data))
	if key == "" {
		return "", fmt.Errorf("--key-file %s is empty", name)
	}
	return CheckKey(name, key)
}

// IsRegularFile reports whether a file exists and can be read more than once, unlike a pipe.
func IsRegularFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}

// current returns the key for a request.
func (f *keyFile) current() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.readAt) >= rereadInterval {
		f.rereadLocked()
	}
	return f.key
}

// rereadLocked reloads the key from the file. It keeps the current key if the file is unreadable or invalid,
// or if the file still holds the last rejected key.
func (f *keyFile) rereadLocked() {
	f.readAt = time.Now()
	if !IsRegularFile(f.name) {
		return
	}
	key, err := readKeyFile(f.name)
	if err == nil && key != f.rejected {
		f.key = key
	}
}

// accept records that the server has accepted key.
func (f *keyFile) accept(key string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.accepted = key
	f.rejectedSince = time.Time{}
}

// reject records that the server rejected a key, and reports whether to retry the request. A retry can help
// only if some key was accepted earlier, or if the file now holds a different key.
func (f *keyFile) reject(key string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rejected = key
	f.key = cmp.Or(f.accepted, f.key)
	f.rereadLocked()
	if f.rejectedSince.IsZero() {
		f.rejectedSince = time.Now()
	}
	return (f.accepted != "" || f.key != key) && time.Since(f.rejectedSince) < f.retryTimeout
}

// A keyVerdict tells whether the server accepted the key of a request, as far as the response shows.
type keyVerdict uint8

const (
	keyUnverified keyVerdict = iota
	keyAccepted
	keyRejected
)

// The use method calls send with the current key. If the server rejects the key and a rotation may be in
// progress, it retries for up to f.retryTimeout.
//
// The time limit applies to each request separately, because a server may reject one request while accepting
// others with the same key. Retries also stop shortly before ctx's deadline, so that the caller sees the
// rejection. Given a timeout error instead, the caller would retry.
func (f *keyFile) use(ctx context.Context, send func(key string) keyVerdict) {
	end := time.Now().Add(f.retryTimeout)
	if deadline, ok := ctx.Deadline(); ok && deadline.Add(-2*rejectionDelay).Before(end) {
		end = deadline.Add(-2 * rejectionDelay)
	}
	for {
		key := f.current()
		verdict := send(key)
		if verdict == keyAccepted {
			f.accept(key)
		}
		if verdict != keyRejected || !f.reject(key) || !time.Now().Before(end) {
			return
		}
		if !wait.Sleep(ctx, rejectionDelay) {
			return
		}
	}
}
