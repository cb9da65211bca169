// Package store is a multi-version, in-memory tuple store: a deterministic
// state machine that applies log entries and is read through views at a
// revision. See DESIGN.md.
//
// This package is not part of the supported API and may change in any version.
package store

import (
	"cmp"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
)

// Options configures a Store. The zero value is the default.
type Options struct {
	// CollectMin is the number of dead tuple versions below which a tenant is
	// not compacted. Default 4,096.
	CollectMin int
	// CollectPercent is the percentage of dead versions from which a tenant is
	// compacted. Default 50.
	CollectPercent int
	// MaxVersions is the maximum number of tuple versions above the horizon in
	// one tenant. Default 1<<30. It affects outcomes, so it must be the same on
	// every node; change it only in tests.
	MaxVersions int
	// MaxRestored is the memory, in bytes, above which Restore fails with ErrTooLarge. 0 = no
	// limit.
	MaxRestored int64
	// FeatureLevel is the highest feature level of the commands that the store decodes and applies.
	// It is never below the constant FeatureLevel. Only tests raise it, to simulate a later version.
	FeatureLevel int

	copyStep int // for tests: compact synchronously, this many elements per Apply; 0 = in the background
}

// Store holds the tuples and records of all tenants.
//
// Writes (Apply, Capture, Restore and others) are serialized by writeMu. Any
// number of goroutines may read views at the same time, without locks.
type Store struct {
	opts        Options
	syms        *Symbols
	writeMu     sync.Mutex
	state       atomic.Pointer[state]
	signals     signals
	requests    requests       // guarded by writeMu
	onEffect    func(*Effect)  // guarded by writeMu; nil = none
	effects     *effects       // guarded by writeMu; nil = not collected
	reclaiming  []*tenantState // guarded by writeMu; tenants whose space is being reclaimed
	copyBudget  int64          // guarded by writeMu; bytes that further compactions may take
	lacksBudget bool           // guarded by writeMu; a compaction did not fit into copyBudget
}

// state is immutable. The writer replaces it, and readers load it once.
type state struct {
	revision    uint64
	horizon     uint64
	time        int64 // of the newest command; never decreases
	clusterID   string
	secret      []byte // set once
	incarnation uint64
	tenants     tenantMap
	isDropped   bool // see Drop
}

// tenantState is one tenant.
type tenantState struct {
	info      TenantInfo
	isDropped bool // see Drop
	gen       atomic.Pointer[generation]
}

// TenantInfo identifies a tenant. Incarnation is the revision that created it,
// which distinguishes a tenant from a deleted one of the same name.
type TenantInfo struct {
	Name        string
	Incarnation uint64
}

// New returns an empty store at revision 0.
func New(opts Options) *Store {
	opts.CollectMin = cmp.Or(opts.CollectMin, 4096)
	opts.CollectPercent = cmp.Or(opts.CollectPercent, 50)
	opts.MaxVersions = cmp.Or(opts.MaxVersions, maxVersions)
	s := &Store{opts: opts, syms: newSymbols(), copyBudget: math.MaxInt64}
	s.signals.byTenant = map[string]*Signal{}
	s.state.Store(&state{})
	return s
}

// Symbols returns the table of names and shapes. It survives Restore.
func (s *Store) Symbols() *Symbols { return s.syms }

// Revision returns the revision of the newest applied entry.
func (s *Store) Revision() uint64 { return s.state.Load().revision }

// Horizon returns the oldest readable revision.
func (s *Store) Horizon() uint64 { return s.state.Load().horizon }

// Time returns the newest applied command's time in Unix nanoseconds.
func (s *Store) Time() int64 { return s.state.Load().time }

// Cluster returns the cluster's UUID, "" before KindInit, and its incarnation.
func (s *Store) Cluster() (id string, incarnation uint64) {
	st := s.state.Load()
	return st.clusterID, st.incarnation
}

// Secret returns the random bytes that were generated when the cluster was
// created. They are the same on every node and never change, so every node can
// authenticate data that another has issued. The slice is shared and must not
// be changed. It is nil before KindInit, and in a store without a secret, such
// as a replica. Such a store cannot authenticate anything.
func (s *Store) Secret() []byte { return s.state.Load().secret }

// Tenant returns the tenant called name.
func (s *Store) Tenant(name string) (TenantInfo, bool) {
	if ts := s.state.Load().tenant(name); ts != nil {
		return ts.info, true
	}
	return TenantInfo{}, false
}

// Tenants lists all tenants by name.
func (s *Store) Tenants() []TenantInfo {
	states := s.state.Load().sortedTenants()
	out := make([]TenantInfo, len(states))
	for i, ts := range states {
		out[i] = ts.info
	}
	return out
}

func (st *state) tenant(name string) *tenantState { return st.tenants.get(name) }

// find returns a tenant with data; incarnation 0 = any. The error is a *TenantError or ErrDropped.
func (st *state) find(tenant string, incarnation uint64) (*tenantState, error) {
	ts := st.tenant(tenant)
	switch {
	case ts == nil || incarnation != 0 && incarnation != ts.info.Incarnation:
		return nil, &TenantError{tenant}
	case ts.isDropped:
		return nil, ErrDropped
	}
	return ts, nil
}

// sortedTenants lists the tenants, ordered by name.
func (st *state) sortedTenants() []*tenantState { return st.tenants.sorted() }

// Apply applies one log entry at revision rev, which must be greater than any
// before, and returns one outcome per command. It is deterministic: the same
// entries produce the same state and outcomes on every node. It panics if the
// entry cannot be decoded or is out of order, because replicas would diverge
// otherwise.
func (s *Store) Apply(rev uint64, entry []byte) []Outcome {
	e, err := s.DecodeEntry(entry)
	if err != nil {
		panic(fmt.Sprintf("apply revision %d: %v", rev, err))
	}
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	old := s.state.Load()
	if rev <= old.revision || rev == math.MaxUint64 {
		panic(fmt.Sprintf("apply revision %d after revision %d", rev, old.revision))
	}
	next := *old
	next.revision = rev
	a := applier{store: s, state: &next, rev: rev, effects: s.effects}
	outcomes := make([]Outcome, len(e.Commands))
	for i := range e.Commands {
		outcomes[i] = a.command(&e.Commands[i])
		a.report(i, &e.Commands[i], outcomes[i])
	}
	s.requests.expire(next.time)
	s.publish(&next, e.Commands)
	if s.opts.copyStep > 0 {
		s.reclaim(s.opts.copyStep)
	}
	return outcomes
}

// Stats counts what a store holds.
type Stats struct {
	Revision, Horizon uint64
	Tenants           int
	Tuples            int64 // live at the newest revision, including expired ones
	Versions          int64 // tuple versions in memory
	Nodes             int64 // interned objects and subjects
	Records           int64 // versions of records
	Requests          int   // stored outcomes of request IDs
	Changes           int64 // entries of the change logs
	Fullest           TenantFill
	Memory            Memory
}

// TenantFill is the number of a tenant's tuple versions above the horizon,
// relative to its soft limit. From 1 on, the tenant accepts only writes that
// delete something.
type TenantFill struct {
	Tenant string
	Share  float64
}

// Stats visits all tenants.
func (s *Store) Stats() Stats {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	st := s.state.Load()
	out := Stats{Revision: st.revision, Horizon: st.horizon, Requests: len(s.requests.entries)}
	for _, ts := range st.sortedTenants() {
		g := ts.gen.Load()
		out.Tenants++
		out.Tuples += g.tuples()
		out.Versions += int64(g.facts.len())
		out.Nodes += int64(g.nodes.len())
		out.Records += int64(g.records.versions.len())
		out.Changes += int64(g.log.len())
		if share := float64(g.versions()) / float64(s.opts.softLimit()); out.Fullest.Tenant == "" || share > out.Fullest.Share {
			out.Fullest = TenantFill{ts.info.Name, share}
		}
		out.Memory.add(g)
	}
	return out
}
