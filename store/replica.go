package store

import (
	"slices"
	"strings"
)

// selection restricts a Capture to a part of a tenant.
type selection struct {
	shapes map[ShapeID]bool // of the included tuples; nil = all
}

// CaptureReplica captures one tenant for readers outside the cluster: its schema and the
// stored tuples of some object types (nil = all) at the newest revision, and its and the
// cluster's predecessors. The snapshot contains no history, request IDs, other records or
// cluster secret. The error is a *TenantError or ErrDropped.
func (s *Store) CaptureReplica(tenant string, incarnation uint64, types []string) (*Capture, error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	st := s.state.Load()
	ts, err := st.find(tenant, incarnation)
	if err != nil {
		return nil, err
	}
	c := &Capture{
		state: &state{
			revision: st.revision, horizon: st.revision, time: st.time, clusterID: st.clusterID, incarnation: st.incarnation,
		},
		tenants:   []captured{ts.capture()},
		selection: &selection{},
	}
	if system := st.tenant(SystemTenant); system != nil && system != ts && system.gen.Load().records.at(PredecessorsRecord, st.revision) != nil {
		c.tenants = append(c.tenants, system.capture())
		slices.SortFunc(c.tenants, func(a, b captured) int { return strings.Compare(a.info.Name, b.info.Name) })
	}
	if types != nil {
		c.selection.shapes = map[ShapeID]bool{}
		for t := range ts.gen.Load().ofTypes(types) {
			c.selection.shapes[t.Shape] = true
		}
	}
	return c, nil
}

// CountTuples returns the number of stored tuples of some object types (nil = all),
// expired ones included, at the newest revision, which it also returns. Errors are those of
// CaptureReplica.
func (s *Store) CountTuples(tenant string, incarnation uint64, types []string) (n int64, rev uint64, err error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	st := s.state.Load()
	ts, err := st.find(tenant, incarnation)
	if err != nil {
		return 0, 0, err
	}
	for _, live := range ts.gen.Load().ofTypes(types) {
		n += live
	}
	return n, st.revision, nil
}

// ofTypes yields the classes of tuples with objects of these types (nil = all) and their
// number of live tuples.
func (g *generation) ofTypes(types []string) func(yield func(ShapeTraits, int64) bool) {
	return func(yield func(ShapeTraits, int64) bool) {
		for t, live := range (View{g: g}).Shapes() {
			if (types == nil || slices.Contains(types, g.syms.Name(g.syms.Shape(t.Shape).Type))) && !yield(t, live) {
				return
			}
		}
	}
}

// hasFact reports whether the snapshot includes a fact.
func (p *selection) hasFact(f *fact) bool { return p == nil || p.shapes == nil || p.shapes[f.shape] }

// hasRecord reports whether the snapshot includes a record.
func (p *selection) hasRecord(key string) bool {
	return p == nil || key == SchemaRecord || key == PredecessorsRecord
}
