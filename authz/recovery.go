package authz

import (
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/consistencytoken"
)

// With a database, a log is recovered while requests and streams use it. Its revisions may then have other
// content than before. So whatever outlasts one read of the store remembers the history in which it began.

// A historyID identifies a history of revisions. A recovery begins another one. The zero value belongs to a
// log that has no entries.
type historyID struct {
	// cluster and incarnation are those of a consistencytoken.Position.
	cluster     [16]byte
	incarnation uint64
}

func historyOf(source commitlog.Source) historyID {
	cluster, incarnation := source.Store().Identity()
	return historyID{cluster, incarnation}
}

// position returns the position of a revision. tenant is the incarnation of the tenant.
func (h historyID) position(tenant, revision uint64) consistencytoken.Position {
	return consistencytoken.Position{Cluster: h.cluster, Incarnation: h.incarnation, Tenant: tenant, Revision: revision}
}

// checkNotRecovered returns an error if the log has been recovered since the request opened it. The request
// must then write no more, because the data that it has read and its earlier writes may be lost.
func (l *openLog) checkNotRecovered() error {
	if l.openedIn == (historyID{}) || l.openedIn == historyOf(l.Source) {
		return nil
	}
	return &Error{Reason: apierr.NotReady, Message: "the tenant was recovered during the request", Fix: "try again"}
}
