package replica

import (
	"context"
	"errors"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/replica/follower"
)

const (
	// retention is how long old revisions stay readable.
	retention = time.Minute
	// tokenWait is how long a request waits for the replica to catch up with its consistency token. After
	// that, the request goes to the cluster.
	tokenWait = 20 * time.Millisecond
)

var errBehind = errors.New("the replica does not have the revision yet")

// A dataset wraps a follower.Replica for local queries, and limits how long they wait for a revision. It
// implements authz.ReplicaSource, which lets the replica reuse the server's query code.
type dataset struct{ *follower.Replica }

// newReader returns a reader that evaluates queries against c.
func (r *Replica) newReader(c *follower.Replica) *authz.Reader {
	return authz.NewReader(dataset{c}, r.config.Tenant, r.checker, authz.Options{
		MaxStaleness: r.config.MaxStaleness,
		// Use the smallest cache size, so that the reader keeps only the two newest schemas.
		SchemaCache: 1,
		// Do not report the age of the data. The application has accepted it by choosing MaxStaleness.
		ReportAge:   func(context.Context, time.Duration) bool { return true },
		DecisionLog: r.log,
		Origin:      func(context.Context) (caller, traceID string) { return "replica", "" },
	})
}

// Wait implements commitlog.Source. It gives up after tokenWait, because querying the cluster is then faster.
func (d dataset) Wait(ctx context.Context, rev uint64) error {
	if d.Store().Revision() >= rev {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, tokenWait, errBehind)
	defer cancel()
	return d.Replica.Wait(ctx, rev)
}

var _ authz.ReplicaSource = dataset{}
