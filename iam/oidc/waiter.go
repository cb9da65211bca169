package oidc

import (
	"errors"
	"strings"

	"github.com/pemba-authz/pemba/internal/work"
)

const (
	// defaultWaitingBytes is the default of Config.MaxWaitingBytes.
	defaultWaitingBytes = 64 << 20
	// callBytes estimates the memory that any waiting call holds, such as its goroutine's stack.
	callBytes = 24 << 10
	// A parsed token takes up to tokenFactor times its encoded size, and its header up to headerFactor times.
	tokenFactor  = 3
	headerFactor = 80
)

// ErrTooManyWaiters means that a call exceeded Config.MaxWaitingBytes. Its token may be valid, so the client should retry.
var ErrTooManyWaiters = errors.New("too many calls are waiting for the issuer's keys")

// A waiter is a call that may have to wait for an issuer's keys.
type waiter struct {
	owner work.Owner
	// bytes estimates the memory that the call holds while it waits.
	bytes int64
}

// ForRequest returns a Verifier for a request that holds the given number of bytes besides its token. They count
// against Config.MaxWaitingBytes while the request waits. The result uses the same key cache as v.
func (v *Verifier) ForRequest(bytes int) *Verifier {
	sized := *v
	sized.requestBytes = bytes
	return &sized
}

// waiterFor returns the waiter for a call that verifies token.
func (v *Verifier) waiterFor(token string) waiter {
	header, _, _ := strings.Cut(token, ".")
	bytes := callBytes + v.requestBytes + tokenFactor*len(token) + headerFactor*len(header)
	return waiter{owner: v.owner, bytes: int64(bytes)}
}
