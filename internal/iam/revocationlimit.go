package iam

import (
	"fmt"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// Tokens that one node revokes in an hour of the clock.
const (
	maxSubjectRevocations      = 2_000
	maxOrganizationRevocations = 20_000
)

// revocationLimit bounds the memory of revoked tokens. Every account can create any number of tokens,
// and a revocation is stored even if the store is full. Each node counts only its own: a shared
// counter would be a conflict between revocations. Safe for concurrent use.
type revocationLimit struct {
	ofSubject, ofOrganization int // the limits

	mu     sync.Mutex
	hour   int64          // guarded by mu; since 1970
	counts map[string]int // guarded by mu; of that hour, by subject or organization
}

// take counts the revocation of a token of who, or refuses it.
func (l *revocationLimit) take(v *authz.ReservedView, who Subject) error {
	path, shared, err := homeOf(v, who, "")
	if err != nil {
		return err
	}
	limits := map[string]int{who.String(): l.ofSubject}
	if len(path) > 0 && path[len(path)-1].Kind == OrganizationKind {
		limits[path[len(path)-1].String()] = l.ofOrganization
	} else if len(shared) == 0 {
		limits["accounts without an organization"] = l.ofOrganization // such as deleted ones
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if hour := v.Time / int64(time.Hour); hour > l.hour {
		l.hour, l.counts = hour, map[string]int{}
	}
	for owner, limit := range limits {
		if l.counts[owner] >= limit {
			return &Error{Reason: apierr.TooManyRevocations,
				Message: fmt.Sprintf("the token is not revoked, because this node has revoked %d tokens of %s in this hour", limit, owner),
				Fix:     "delete the key or suspend the account, which ends all its tokens"}
		}
	}
	for owner := range limits {
		l.counts[owner]++
	}
	return nil
}
