package iam

import (
	"fmt"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// The number of tokens that one node revokes per clock hour, for one subject and for one
// organization.
const (
	maxSubjectRevocations      = 2_000
	maxOrganizationRevocations = 20_000
)

// revocationLimit limits the rate of token revocations, and with it the memory that they use. A
// limit is needed because any account can create unlimited tokens, and revocations are stored even
// when the store is full. Each node counts separately, because a shared counter would make
// revocations conflict. It is safe for concurrent use.
type revocationLimit struct {
	// subjectLimit and organizationLimit are the hourly limits.
	subjectLimit, organizationLimit int

	// mu guards the fields below.
	mu sync.Mutex
	// hour is the current hour, counted from 1970.
	hour int64
	// counts holds the revocations in that hour for each subject and organization.
	counts map[string]int
}

// take counts the revocation of one of who's tokens. It returns an error instead if the subject or
// its organization has reached the hourly limit.
func (l *revocationLimit) take(v *authz.ReservedView, who Subject) error {
	path, shared, err := homeOf(v, who, "")
	if err != nil {
		return err
	}
	limits := map[string]int{who.String(): l.subjectLimit}
	if len(path) > 0 && path[len(path)-1].Kind == OrganizationKind {
		limits[path[len(path)-1].String()] = l.organizationLimit
	} else if len(shared) == 0 {
		// Deleted accounts, for example, have no organization. They share one limit.
		limits["accounts without an organization"] = l.organizationLimit
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if hour := v.Time / int64(time.Hour); hour > l.hour {
		l.hour = hour
		l.counts = map[string]int{}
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
