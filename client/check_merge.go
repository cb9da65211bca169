package client

import (
	"context"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Merging controls whether concurrent checks are merged into BatchCheck calls. The results and errors are the
// same either way. A Client with both Config.KeyFunc and Config.Edge never merges checks.
type Merging uint8

const (
	// MergeAuto merges checks unless Config.DialOptions or EdgeDialOptions is set. Such options may install interceptors,
	// credentials or statistics handlers that expect to see each check.
	MergeAuto Merging = iota

	// MergeAlways merges checks even if there are DialOptions. Interceptors then see BatchCheck calls.
	MergeAlways

	// MergeNever sends each check in its own call. That is useful behind a proxy that balances
	// individual calls over servers.
	MergeNever
)

// merges reports whether a Client with this configuration merges concurrent checks into BatchCheck calls.
func (c *Config) merges() bool {
	// Checks may share a call only if they are known to have the same key.
	return !c.defersKey() && (c.Merge == MergeAlways || (c.Merge == MergeAuto && len(c.DialOptions)+len(c.EdgeDialOptions) == 0))
}

// maxMergedText is the size of the largest check that can be merged. A check's size is the total length of
// its strings, in bytes.
const maxMergedText = 8 << 10

// mergeable reports whether a check may share a batch with other callers' checks. A check must be sent alone
// if:
//
//   - it has gRPC metadata or contextual tuples, which would apply to the whole batch; or
//   - it is too large or contains invalid UTF-8, which could fail the whole batch.
func mergeable(ctx context.Context, check *Check, contextJSON string) bool {
	if len(check.ContextualTuples) > 0 || len(check.ContextualRelations) > 0 || !utf8.ValidString(check.Tenant) {
		return false
	}
	size := 0
	for _, s := range [...]string{
		check.Object.Type, check.Object.ID, check.Permission, check.Subject.Type, check.Subject.ID, check.Subject.Relation, contextJSON,
	} {
		size += len(s)
		if size > maxMergedText || !utf8.ValidString(s) {
			return false
		}
	}
	_, hasMetadata := metadata.FromOutgoingContext(ctx)
	return !hasMetadata && ctx.Err() == nil
}

// checkMerged sends a check in a batch with concurrent checks. If the batch returns no decision for the
// check, checkMerged retries it individually. The retry is needed because the server skips expensive checks
// in a merged batch, and because another caller's check may have failed the batch.
func (c *Client) checkMerged(ctx context.Context, check *Check, key batchKey, contextJSON string) (CheckResult, error) {
	started := time.Now()
	queue, b, i := c.batcher.join(key, check, contextJSON)
	if b == nil {
		defer c.batcher.callEnded(queue)
		return c.checkUnbatched(ctx, check, key.consistency)
	}

	// A batch ignores the deadlines of its individual checks, so an unresponsive edge could use up all of
	// this check's time. If the deadline is close, wait only half of the remaining time, and then send the
	// check alone.
	var halfTime <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok && c.edge.IsUp() && deadline.Sub(started) < 2*failover.MaxEdgeDelay {
		halfTime = time.After(deadline.Sub(started) / 2)
	}
	select {
	case <-b.done:
	case <-halfTime:
		return c.checkUnbatched(ctx, check, key.consistency)
	case <-ctx.Done():
		return CheckResult{}, c.finalError(ctx, errorOf("", ctx.Err()))
	}
	if b.err == nil && b.results[i].Decision != NoDecision {
		return b.results[i], nil
	}

	// The time spent in the batch counts against Config.Timeout.
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, started.Add(c.config.Timeout))
		defer cancel()
	}
	if b.err != nil && (ctx.Err() != nil || c.pool.Context().Err() != nil) {
		return CheckResult{}, errorOf("", b.err)
	}
	return c.checkUnbatched(ctx, check, key.consistency)
}

// checkUnbatched sends a check in a call of its own.
func (c *Client) checkUnbatched(ctx context.Context, check *Check, consistency Consistency) (CheckResult, error) {
	message, err := c.checkMessage(check, consistency)
	if err != nil {
		return CheckResult{}, err
	}
	reply, err := c.read(ctx, c.queryPolicy(consistency), pb.PermissionService_Check_FullMethodName, message, new(pb.CheckResponse))
	if err != nil {
		return CheckResult{}, err
	}
	return checkResultFrom(reply.(*pb.CheckResponse))
}
