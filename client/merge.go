package client

import (
	"context"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/metadata"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Merging says whether concurrent checks share BatchCheck calls. The answers and
// errors are the same either way.
type Merging uint8

const (
	// MergeAuto merges unless there are DialOptions: those may be interceptors,
	// credentials or statistics that are meant to see each check.
	MergeAuto Merging = iota

	// MergeAlways merges in any case. Interceptors see BatchCheck calls.
	MergeAlways

	// MergeNever sends each check by itself, as behind a proxy that spreads calls
	// over servers.
	MergeNever
)

// merges reports whether checks are merged.
func (c *Config) merges() bool {
	return c.Merge == MergeAlways || c.Merge == MergeAuto && len(c.DialOptions) == 0
}

const maxMergedText = 8 << 10 // bytes of the longest check that is merged

// mergeable reports whether a check may share a call. Checks with metadata or
// contextual tuples may not, nor those that could make the server refuse the call.
func mergeable(ctx context.Context, r *CheckRequest, contextJSON string) bool {
	if len(r.Contextual) > 0 || !utf8.ValidString(r.Tenant) {
		return false
	}
	size := 0
	for _, s := range [...]string{
		r.Object.Type, r.Object.ID, r.Permission, r.Subject.Type, r.Subject.ID, r.Subject.Relation, contextJSON,
	} {
		if size += len(s); size > maxMergedText || !utf8.ValidString(s) {
			return false
		}
	}
	_, has := metadata.FromOutgoingContext(ctx)
	return !has && ctx.Err() == nil
}

// checkMerged sends a check together with others. A check that gets no decision is
// sent again by itself: it may be expensive, or its error must not mention the others.
func (c *Client) checkMerged(ctx context.Context, r *CheckRequest, at Consistency, contextJSON string) (Answer, error) {
	started := time.Now()
	queue, b, i := c.batcher.join(batchKey{c.tenant(r.Tenant), at}, r, contextJSON)
	if b == nil {
		defer c.batcher.callEnded(queue)
		return c.checkUnbatched(ctx, r, at)
	}
	select {
	case <-b.done:
	case <-ctx.Done():
		return Answer{}, c.finalError(ctx, errorOf("", ctx.Err()))
	}
	if b.err == nil && b.answers[i].Decision != NoDecision {
		return b.answers[i], nil
	}
	if _, has := ctx.Deadline(); !has {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, started.Add(c.config.Timeout))
		defer cancel()
	}
	if b.err != nil && ctx.Err() != nil {
		return Answer{}, errorOf("", b.err)
	}
	return c.checkUnbatched(ctx, r, at)
}

// checkUnbatched sends a check in a call of its own.
func (c *Client) checkUnbatched(ctx context.Context, r *CheckRequest, at Consistency) (Answer, error) {
	message, err := c.checkMessage(r, at)
	if err != nil {
		return Answer{}, err
	}
	reply, err := c.read(ctx, pb.PermissionService_Check_FullMethodName, message, new(pb.CheckResponse))
	if err != nil {
		return Answer{}, err
	}
	return answerFrom(reply.(*pb.CheckResponse))
}
