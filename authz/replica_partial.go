package authz

import (
	"fmt"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// A ReplicaSource is a commitlog.Source that holds one tenant's data outside its cluster, in a replica or an
// edge. It has only the data that store.Store.CaptureReplica captures.
type ReplicaSource interface {
	commitlog.Source
	// OldSyncs returns the syncs that may have exceeded their maximum age. A cluster node computes this from
	// stored records, but those records are not replicated.
	OldSyncs() []SyncAge
	// Permissions returns the permissions whose tuples are replicated, or nil if all tuples are. Callers must
	// not modify the result.
	Permissions() PermissionSet
}

// A PermissionSet holds permissions and relations. The nil set stands for all of them.
type PermissionSet map[PermissionName]bool

// A PermissionName names a permission or relation of a type.
type PermissionName struct{ Type, Name string }

// Has reports whether s includes a permission.
func (s PermissionSet) Has(typ, name string) bool { return s == nil || s[PermissionName{typ, name}] }

// NotServedByEdge returns the error for a request that an edge cannot serve, but its cluster can. The
// argument explains what the edge lacks.
func NotServedByEdge(why string) *Error {
	return &Error{Reason: apierr.NotServedByEdge, Message: why, Fix: "ask the cluster"}
}

func (l *openLog) isReplicaOrEdge() bool {
	_, ok := l.Source.(ReplicaSource)
	return ok
}

// isPartial reports whether the log belongs to a replica or an edge that replicates only some permissions.
func (l *openLog) isPartial() bool {
	c, ok := l.Source.(ReplicaSource)
	return ok && c.Permissions() != nil
}

// gaps describes the tuples that a view may be missing, because a sync is lagging or because only some
// permissions are replicated. A missing tuple could be a ban, so every query must pass requireUnaffected
// before its result is used. The zero value describes a complete view.
type gaps struct {
	// oldSyncs holds the syncs that are older than their maximum age.
	oldSyncs []SyncAge
	// replicated holds the permissions whose tuples the view has. Nil means all permissions.
	replicated PermissionSet
}

// gaps returns a description of the tuples that v may be missing. mode is the query's consistency mode.
func (tn *Tenant) gaps(v store.View, mode ConsistencyMode) gaps {
	if c, ok := tn.log.Source.(ReplicaSource); ok {
		return gaps{oldSyncs: c.OldSyncs(), replicated: c.Permissions()}
	}
	return gaps{oldSyncs: tn.oldSyncs(v, mode)}
}

func (gs gaps) isPartial() bool { return gs.replicated != nil }

// requireUnaffected returns an error if the permission may depend on tuples that the view is missing. g is
// the view's schema.
func (gs gaps) requireUnaffected(g *graph.Graph, typ, permission string) error {
	if !gs.replicated.Has(typ, permission) {
		return notReplicated(typ, permission)
	}
	for _, s := range gs.oldSyncs {
		if err := s.requireUnused(g, typ, permission); err != nil {
			return err
		}
	}
	return nil
}

// requireAllReplicated returns an error if any of the queries uses a permission that is not replicated. The
// whole batch must then go to the cluster, because all of its checks have to use the same view.
func (gs gaps) requireAllReplicated(queries []Query) error {
	for i := 0; gs.isPartial() && i < len(queries); i++ {
		if q := &queries[i]; !gs.replicated.Has(q.Object.Type, q.Permission) {
			return notReplicated(q.Object.Type, q.Permission)
		}
	}
	return nil
}

// requireActionsReplicated checks that all of a type's actions are replicated. See ListActions.
func (gs gaps) requireActionsReplicated(s *schema.Schema, typ string) error {
	if !gs.isPartial() {
		return nil
	}
	for _, name := range actionsOf(s, typ) {
		if !gs.replicated.Has(typ, name) {
			return notReplicated(typ, name)
		}
	}
	return nil
}

func notReplicated(typ, permission string) *Error {
	return NotServedByEdge(fmt.Sprintf("this edge does not copy the permission %q", truncate(typ+"#"+permission)))
}
