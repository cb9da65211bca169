package store

import (
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// These record keys hold a schema's constraints and an OpenFGA store's models. Package authz defines the
// format of the values.
const (
	ConstraintsRecord  = "constraints"
	NewestModelRecord  = "openfga/models"
	ModelRecordPrefix  = "openfga/model/"
	ModelContentPrefix = "openfga/content/"
)

// describesSchema reports whether key names a record that supplements the schema, such as constraints or an
// OpenFGA model. Replicas receive these records.
func describesSchema(key string) bool {
	return key == ConstraintsRecord || key == StoreRecord || key == NewestModelRecord ||
		strings.HasPrefix(key, ModelRecordPrefix) || strings.HasPrefix(key, ModelContentPrefix)
}

// A selection restricts a Capture to the data needed for a replica or a single-tenant backup. A nil
// *selection includes everything.
type selection struct {
	// shapes holds the shapes of the tuples to include. If it is nil, all tuples are included.
	shapes map[ShapeID]bool
	// completeTenant is the tenant being backed up. All of its records are included. It is empty when
	// capturing for a replica.
	completeTenant string
}

// CaptureTenant captures one tenant at the newest revision, for a backup. The capture contains all of the
// tenant's tuples and records, plus the cluster's predecessors and terms. It omits history, request IDs and
// the cluster's secret. The error is a *TenantError or ErrDropped.
func (s *Store) CaptureTenant(tenant string) (*Capture, error) {
	c, _, err := s.captureReplica(tenant, 0)
	if err != nil {
		return nil, err
	}
	c.selection.completeTenant = tenant
	return c, nil
}

// CaptureReplica captures one tenant at the newest revision, for a replica outside the cluster. The capture
// contains:
//
//   - the tenant's schema, constraints and models;
//   - its tuples with the given object types, or all tuples if types is nil;
//   - the predecessors of the tenant and the cluster, and the cluster's terms.
//
// It contains no history, request IDs or other records. It contains no time either, because a replica must
// follow the server's time even if that moves backward.
//
// The cluster's secret is replaced with a secret derived for this incarnation of the tenant. So the tenant's
// replicas can authenticate each other's cursors, but cannot forge anything that a node or another tenant
// accepts.
//
// The error is a *TenantError or ErrDropped.
func (s *Store) CaptureReplica(tenant string, incarnation uint64, types []string) (*Capture, error) {
	c, g, err := s.captureReplica(tenant, incarnation)
	if err != nil {
		return nil, err
	}

	if secret := s.Secret(); secret != nil {
		purpose := fmt.Sprintf("replica of %s %d", tenant, c.tenants[0].info.Incarnation)
		c.state.secret, _ = hkdf.Key(sha256.New, secret, nil, purpose, sha256.Size) // fails only for a far longer result
	}

	// This visits all of the tenant's shapes, so it runs without the write lock.
	if types != nil {
		c.selection.shapes = map[ShapeID]bool{}
		wanted := g.symbolSet(types)
		for id := range g.shapesOf(tuple.Filter{}) {
			if wanted[g.syms.Shape(id).Type] {
				c.selection.shapes[id] = true
			}
		}
	}
	return c, nil
}

// captureReplica does the part of CaptureReplica that blocks the writer. It also returns the tenant's data.
func (s *Store) captureReplica(tenant string, incarnation uint64) (*Capture, *generation, error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()

	st := s.state.Load()
	ts, err := st.find(tenant, incarnation)
	if err != nil {
		return nil, nil, err
	}

	c := &Capture{
		state: &state{
			revision:    st.revision,
			horizon:     st.revision,
			clusterID:   st.clusterID,
			incarnation: st.incarnation,
			level:       st.level,
		},
		tenants:   []captured{ts.capture()},
		selection: &selection{},
	}

	system := st.tenant(SystemTenant)
	if system != nil && system != ts && (st.incarnation > 1 || system.gen.Load().records.at(PredecessorsRecord, st.revision) != nil) {
		c.tenants = append(c.tenants, system.capture())
	}
	return c, ts.gen.Load(), nil
}

// CountTuples returns how many tuples a tenant has with the given object types, including expired tuples. If
// types is nil, it counts all tuples. It also returns the revision that the count applies to. The error is a
// *TenantError or ErrDropped.
func (s *Store) CountTuples(tenant string, incarnation uint64, types []string) (n int64, rev uint64, err error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	st := s.state.Load()
	ts, err := st.find(tenant, incarnation)
	if err != nil {
		return 0, 0, err
	}
	g := ts.gen.Load()
	if types == nil {
		return g.tuples(), st.revision, nil
	}
	for typ := range g.symbolSet(types) {
		if live := g.liveOfType[typ]; live != nil {
			n += *live
		}
	}
	return n, st.revision, nil
}

// symbolSet converts names to a set of symbols. An unknown name becomes the symbol 0, which matches no type.
func (g *generation) symbolSet(names []string) map[Sym]bool {
	set := make(map[Sym]bool, len(names))
	for _, name := range names {
		set[g.syms.Lookup(name)] = true
	}
	return set
}

// hasVersion reports whether the snapshot includes the tuple version ver.
func (s *selection) hasVersion(ver *storedVersion) bool {
	return s == nil || s.shapes == nil || s.shapes[ver.shape]
}

// hasRecord reports whether the snapshot includes a record of a tenant.
func (s *selection) hasRecord(tenant, key string) bool {
	if s == nil || tenant == s.completeTenant {
		return true
	}
	return key == SchemaRecord || key == SingleRecord || key == PredecessorsRecord || describesSchema(key) ||
		(tenant == SystemTenant && strings.HasPrefix(key, termPrefix))
}
