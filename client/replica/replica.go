// Package replica answers checks inside a program, from a live copy of a tenant's tuples:
//
//	r, err := replica.Open(ctx, c, replica.Config{Tenant: "shop", Permissions: []string{"document#view"}})
//	...
//	answer, err := r.Check(ctx, client.CheckRequest{Object: document, Permission: "view", Subject: user})
//
// A Replica has the same read methods as a *client.Client and gives the same answers, in a few
// microseconds. If it cannot answer with the same guarantees, it asks the cluster.
// See docs/guides/replica.md.
package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/decisionlog"
	"github.com/pemba-authz/pemba/tuple"
)

// Config configures a Replica. Zero fields have their defaults.
type Config struct {
	// Tenant is the tenant to copy, and of questions that name none. Default: the tenant of the Client.
	Tenant string

	// Permissions are the permissions or relations that the Replica answers, each as
	// TYPE#PERMISSION. It copies only the tuples that they depend on. Default: all.
	Permissions []string

	// MaxStaleness is the maximum age of the data in any answer, local or remote, unless the
	// question selects its revision with Exactly or a cursor. When the copy is older, the Replica
	// asks the cluster for the latest revision. Default 10 s.
	MaxStaleness time.Duration

	// MaxRemote is the maximum number of questions that wait for the cluster. More fail with
	// UNAVAILABLE, because the cluster may not be able to answer everything that its replicas
	// have answered. Default 100.
	MaxRemote int

	// MaxBytes is the maximum memory of the copy. If it needs more, the Replica deletes it and
	// asks the cluster. 0 = no limit.
	MaxBytes int64

	// DecisionLog gets one line of JSON for each check and list that the copy answers, as "pemba serve
	// --decision-log" writes them. Servers never see these. One goroutine writes whole lines; if it is
	// too slow, lines are dropped. See docs/guides/decisions.md. nil = no log.
	DecisionLog io.Writer

	// DecisionSample is the share of lines to record, such as "allowed=0.01,denied=1". Default: all.
	DecisionSample string

	// DecisionContext also records context and contextual tuples, which may be secret.
	DecisionContext bool
}

const (
	defaultMaxStaleness = 10 * time.Second
	defaultMaxRemote    = 100
	defaultTenant       = "default"
	cacheBytes          = 8 << 20 // of cached answers
)

func (c Config) withDefaults() (Config, error) {
	c.MaxStaleness = cmp.Or(c.MaxStaleness, defaultMaxStaleness)
	c.MaxRemote = cmp.Or(c.MaxRemote, defaultMaxRemote)
	if c.MaxStaleness < 0 || c.MaxRemote < 0 || c.MaxBytes < 0 {
		return c, errors.New("a limit is negative")
	}
	for _, p := range c.Permissions {
		if typ, name, ok := strings.Cut(p, "#"); !ok || !tuple.ValidType(typ) || !tuple.ValidName(name) {
			return c, fmt.Errorf("permission %q: expected TYPE#PERMISSION, for example document#view", p)
		}
	}
	return c, nil
}

// A Replica answers checks and lists of one tenant. It is safe for concurrent use.
type Replica struct {
	client  *client.Client
	config  Config
	checker *check.Checker
	log     *decisionlog.Log    // nil = none
	covered map[permission]bool // nil = all
	data    atomic.Pointer[dataset]
	remote  chan struct{} // holds one element for each question that waits for the cluster
	counts  counts

	stop context.CancelFunc
	done chan struct{} // closed when the copy has ended

	mu      sync.Mutex
	err     error         // guarded by mu; why there is no copy, or why it is not updated
	isFinal bool          // guarded by mu; the next attempts will probably fail, too
	changed chan struct{} // guarded by mu; closed when one of data, err and isFinal changes
}

// permission is a permission or relation of a type.
type permission struct{ typ, name string }

// Open starts to copy a tenant and returns immediately. Until the copy is complete, the Replica
// asks the cluster; see Wait. The key of c needs the scopes read and watch. Close the Replica
// before c. ctx only limits the time of this call.
func Open(_ context.Context, c *client.Client, config Config) (*Replica, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	sample, err := decisionlog.ParseSample(config.DecisionSample)
	if err != nil {
		return nil, fmt.Errorf("open replica: DecisionSample: %w", err)
	}
	tenant, _ := c.Effective(config.Tenant, client.Any())
	config.Tenant = cmp.Or(tenant, defaultTenant)
	checker, err := check.New(check.Options{MaxCost: cacheBytes})
	if err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	r := &Replica{
		client: c, config: config, checker: checker, remote: make(chan struct{}, config.MaxRemote),
		done: make(chan struct{}), changed: make(chan struct{}),
	}
	if config.DecisionLog != nil {
		r.log = decisionlog.New(config.DecisionLog, decisionlog.Config{Sample: sample, Context: config.DecisionContext})
	}
	if len(config.Permissions) > 0 {
		r.covered = map[permission]bool{}
		for _, p := range config.Permissions {
			typ, name, _ := strings.Cut(p, "#")
			r.covered[permission{typ, name}] = true
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	r.stop = stop
	go func() {
		defer close(r.done)
		r.run(ctx)
	}()
	return r, nil
}

// Close deletes the copy. The cluster answers later questions. Close waits up to 5 s for the rest
// of Config.DecisionLog, and returns an error if it was not written.
func (r *Replica) Close() error {
	r.stop()
	<-r.done
	r.checker.Close()
	return r.log.Close()
}

// Wait returns when the copy is complete. It fails when ctx ends, and immediately if the copy
// cannot succeed until something changes, for example because a permission does not exist or the
// key lacks a scope. The Replica keeps trying.
func (r *Replica) Wait(ctx context.Context) error {
	for {
		r.mu.Lock()
		err, isFinal, changed := r.err, r.isFinal, r.changed
		r.mu.Unlock()
		switch {
		case r.data.Load() != nil:
			return nil
		case isFinal:
			return fmt.Errorf("replicate tenant %s: %w", r.config.Tenant, err)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), r.lastError())
		}
	}
}

// set publishes a copy, or deletes it. err is the reason.
func (r *Replica) set(d *dataset, err error, isFinal bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.data.Store(d)
	r.err, r.isFinal = err, isFinal
	close(r.changed)
	r.changed = make(chan struct{})
}

// Status describes a Replica.
type Status struct {
	Ready  bool          // questions are answered locally
	Token  string        // consistency token of the copy
	Age    time.Duration // maximum age of the copy
	Tuples int64
	Bytes  int64 // memory of the copy
	Err    error // why there is no copy, or why it is not updated

	Local  uint64            // answers from the copy
	Remote map[Reason]uint64 // questions that the cluster was asked, by reason
	Lost   uint64            // copies that were deleted because their number of tuples was wrong

	DroppedLines uint64 // of Config.DecisionLog
}

// Status returns the current status, for metrics and logs.
func (r *Replica) Status() Status {
	s := Status{Remote: map[Reason]uint64{}, Local: r.counts.local.sum(), Lost: r.counts.lost.Load(), DroppedLines: r.log.Dropped()}
	for why := range r.counts.remote {
		if n := r.counts.remote[why].Load(); n > 0 {
			s.Remote[reasons[why]] = n
		}
	}
	s.Err = r.lastError()
	if d := r.data.Load(); d != nil {
		stats := d.store.Stats()
		s.Age, s.Tuples, s.Bytes, s.Token = d.LastContact(), stats.Tuples, stats.Memory.Total(), *d.token.Load()
		s.Ready = s.Age <= r.config.MaxStaleness
	}
	return s
}

// version returns the version of pemba in this program, "" if it is not known.
func version() string {
	const module = "github.com/pemba-authz/pemba"
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	for _, m := range append(info.Deps, &info.Main) {
		if m.Path == module {
			if m.Replace != nil {
				return m.Replace.Version
			}
			return m.Version
		}
	}
	return ""
}
