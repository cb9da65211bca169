package authz

import (
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
)

// If the log is stored in a database, a database recovery can lose entries while requests and streams are
// using the log. The same revision numbers may then be reused for different changes. So any operation that
// reads the store more than once saves a historyID when it starts, and checks later that the history is still
// intact.

// A historyID identifies a store's sequence of revisions. It changes when a restore or a recovery may have
// reused revision numbers for different data. The zero value stands for an empty log.
type historyID struct {
	// cluster and incarnation have the same meaning as in consistencytoken.Position.
	cluster     [16]byte
	incarnation uint64
	// rewinds counts how often the store has been set back to an earlier revision. See store.Store.History.
	rewinds uint64
}

func historyOf(source commitlog.Source) historyID {
	cluster, incarnation, rewinds := source.Store().History()
	return historyID{cluster, incarnation, rewinds}
}

// follow checks that no revision of the history h has been lost from source. If none has, it returns the
// current history and true. Otherwise it returns h and false. A true result vouches for every revision that
// was read before the call.
//
// The current history differs from h if a new term has begun without losing entries.
func (h historyID) follow(source commitlog.Source) (historyID, bool) {
	now := historyOf(source)
	// Probe with revision 1. If the store does not contain even that revision of h, a recovery has
	// invalidated all of h's tokens.
	if now == h || (now.rewinds == h.rewinds && source.Store().Contains(h.cluster, h.incarnation, 1)) {
		return now, true
	}
	return h, false
}

// position returns the position of a revision. tenant is the incarnation of the tenant.
func (h historyID) position(tenant, revision uint64) consistencytoken.Position {
	return consistencytoken.Position{Cluster: h.cluster, Incarnation: h.incarnation, Tenant: tenant, Revision: revision}
}

// checkNotRecovered returns an error if the log has been recovered since the request opened it. The request
// must then stop writing, because the recovery may have lost its earlier writes or the data that it has read.
func (l *openLog) checkNotRecovered() error {
	if _, isIntact := l.openedIn.follow(l.Source); isIntact || l.openedIn == (historyID{}) {
		return nil
	}
	return &Error{Reason: apierr.NodeNotReady, Message: "the tenant was recovered during the request", Fix: "try again"}
}
