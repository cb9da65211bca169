// Package replica evaluates checks in-process, from a continuously updated replica of a tenant's tuples:
//
//	r, err := replica.Open(ctx, c, replica.Config{Tenant: "shop", Permissions: []string{"document#view"}})
//	...
//	allowed, err := r.Check(ctx, client.Check{Object: document, Permission: "view", Subject: user})
//
// A [Replica] has the same check and list methods as a [client.Client], and returns the same results. A local
// check takes a few microseconds. If a Replica cannot serve a request with the same guarantees as the
// cluster, it sends the request to the cluster. See docs/guides/replica.md.
package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"time"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/replica/follower"
)

// Config configures a Replica. All fields are optional.
type Config struct {
	// Tenant is the tenant to replicate. It is also the default tenant for requests to the Replica. If it is
	// empty, the Client's tenant is used.
	Tenant string

	// Permissions lists the permissions or relations to evaluate locally, each as TYPE#PERMISSION. Only the
	// tuples that they depend on are replicated. By default, all tuples are replicated and all permissions
	// are evaluated locally.
	Permissions []string

	// MaxStaleness limits how old the data behind a result may be, whether the result is local or from the
	// cluster. When the local data is too old, the Replica queries the cluster at the latest revision. The
	// default is 10 s.
	//
	// The limit does not apply to requests that select a revision with client.Exactly or with a cursor.
	MaxStaleness time.Duration

	// MaxRemote limits the number of concurrent requests that fall back to the cluster. Additional requests
	// fail with client.ReasonReplicaOverloaded. This protects the cluster, which may be unable to take over
	// the full load of its replicas. The default is 100.
	MaxRemote int

	// MaxBytes limits the memory for the replicated data. If the data needs more, the Replica discards it and
	// sends all requests to the cluster. By default, there is no limit.
	MaxBytes int64

	// DecisionLog, if not nil, receives one line of JSON for each check and list that is evaluated locally,
	// in the format of "pemba serve --decision-log". These requests do not appear in any server's log. A
	// single goroutine writes whole lines, and lines are dropped if the writer is too slow. See
	// docs/guides/decisions.md.
	DecisionLog io.Writer

	// DecisionSample gives the fraction of lines to record for each decision, such as
	// "allowed=0.01,denied=1". By default, all lines are recorded.
	DecisionSample string

	// DecisionContext adds each request's caveat context and contextual tuples to its line. They may
	// contain secrets.
	DecisionContext bool
}

const (
	defaultMaxStaleness = 10 * time.Second
	defaultMaxRemote    = 100
	cacheBytes          = 8 << 20 // memory for the check cache
)

func (c Config) withDefaults() (Config, error) {
	c.MaxStaleness = cmp.Or(c.MaxStaleness, defaultMaxStaleness)
	c.MaxRemote = cmp.Or(c.MaxRemote, defaultMaxRemote)
	if c.MaxStaleness < 0 || c.MaxRemote < 0 || c.MaxBytes < 0 {
		return c, errors.New("a limit is negative")
	}
	return c, nil
}

// A Replica serves checks and lists for one tenant from memory, and keeps its data up to date in the
// background. It is safe for concurrent use.
type Replica struct {
	client  *client.Client
	config  Config
	checker *check.Checker
	// log is nil if there is no decision log.
	log *decisionlog.Log
	// covered is Config.Permissions, parsed into a set.
	covered  authz.PermissionSet
	follower *follower.Follower
	// remote is a semaphore that holds one element for each request in flight to the cluster.
	remote chan struct{}
	counts counts
}

// Open starts replicating a tenant in the background and returns immediately. Until the data is loaded, the
// Replica sends all requests to the cluster. Use [Replica.Wait] to wait for the data.
//
// The key of c needs the scopes "read" and "watch". Open fails if config is invalid. The context does not
// limit the lifetime of the Replica. The caller must close the Replica before it closes c.
func Open(_ context.Context, c *client.Client, config Config) (*Replica, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	covered, err := follower.ParsePermissions(config.Permissions)
	if err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	sample, err := decisionlog.ParseSample(config.DecisionSample)
	if err != nil {
		return nil, fmt.Errorf("open replica: DecisionSample: %w", err)
	}
	config.Tenant, _ = client.InternalOf(c).Effective(config.Tenant, client.Any())

	checker, err := check.New(check.Options{MaxCost: cacheBytes})
	if err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	r := &Replica{client: c, config: config, checker: checker, covered: covered, remote: make(chan struct{}, config.MaxRemote)}
	if config.DecisionLog != nil {
		r.log = decisionlog.New(config.DecisionLog, decisionlog.Config{Sample: sample, Context: config.DecisionContext})
	}

	var memory *follower.Memory
	if config.MaxBytes > 0 {
		memory = &follower.Memory{Limit: config.MaxBytes, Fix: "raise Config.MaxBytes, or copy less with Config.Permissions"}
	}
	r.follower = follower.Start(c, follower.Config{
		Tenant:       config.Tenant,
		Permissions:  covered,
		Version:      version(),
		MaxStaleness: config.MaxStaleness,
		Retention:    retention,
		Memory:       memory,
		NewReader:    r.newReader,
	})
	return r, nil
}

// Close stops replication and frees the local data. The Replica can still be used afterward, but sends all
// requests to the cluster. Close waits up to 5 s to flush Config.DecisionLog, and returns an error if the
// remaining lines could not be written.
func (r *Replica) Close() error {
	r.follower.Close()
	r.checker.Close()
	return r.log.Close()
}

// Wait blocks until the tenant's data is loaded or ctx ends. It returns an error immediately if replication
// cannot succeed without intervention, for example because a permission does not exist or the key lacks a
// scope. Even then, the Replica keeps retrying in the background.
func (r *Replica) Wait(ctx context.Context) error { return r.follower.Wait(ctx) }

// Status is a snapshot of a Replica's state and counters.
type Status struct {
	// Ready is true if the data is loaded and no older than Config.MaxStaleness.
	Ready bool
	// ConsistencyToken identifies the revision that the replica has reached.
	ConsistencyToken string
	// Age is an upper bound on how far the replica lags behind the cluster.
	Age time.Duration
	// Tuples is the number of replicated tuples, and Bytes is the memory that they use.
	Tuples int64
	Bytes  int64
	// Err explains why the replica has no data or is not receiving updates. It is nil if there is no known
	// problem.
	Err error

	// Local is the number of requests that were served locally.
	Local uint64
	// Remote is the number of requests that could not be served locally, by reason.
	Remote map[Reason]uint64
	// Lost counts how often the replica found that it had missed a change, and reloaded its data. A missed
	// change is detected by comparing tuple counts with the server.
	Lost uint64

	// DroppedLines counts the lines that could not be written to Config.DecisionLog.
	DroppedLines uint64
}

// Status returns the current status, for metrics and logs.
func (r *Replica) Status() Status {
	s := Status{Remote: map[Reason]uint64{}, Local: r.counts.local.sum(), Lost: r.follower.Lost(), DroppedLines: r.log.Dropped()}
	for why := range r.counts.remote {
		if n := r.counts.remote[why].Load(); n > 0 {
			s.Remote[reasons[why]] = n
		}
	}
	s.Err = r.follower.Err()
	if d := r.follower.Replica(); d != nil {
		stats := d.Store().Stats()
		s.Age = d.LastContact()
		s.Tuples = stats.Tuples
		s.Bytes = stats.Memory.Total()
		s.ConsistencyToken = d.Token()
		s.Ready = s.Age <= r.config.MaxStaleness
	}
	return s
}

// version returns the version of the pemba module that this program was built with, or "" if it is unknown.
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
