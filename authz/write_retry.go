package authz

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxRetryTime limits the total time spent retrying a write. It is far shorter than store.RequestWindow,
	// so the store still remembers the outcome of the first attempt when the last one arrives.
	maxRetryTime = 30 * time.Second
	// retryDelay is the time between two attempts of a write.
	retryDelay = 50 * time.Millisecond
)

// replicate proposes c and returns its outcome. If l.retries is true, it retries a write whose outcome is
// unknown.
func (l *openLog) replicate(ctx context.Context, c store.Command) (store.Outcome, error) {
	if l.migrationRunID != "" {
		return l.replicateForMigration(ctx, c)
	}
	return l.replicateOrPreview(ctx, c)
}

// replicateOrPreview implements replicate, and handles a full store or disk.
//
// Some commands need no space. An earlier attempt may already have succeeded, or the access that c revokes
// may already be gone. If c is rejected for lack of space, replicateOrPreview checks the latest data for
// these cases, and returns the outcome without writing to the log.
//
// A command that only removes data is retried. The store reserves space for such commands, and rejects them
// only while that space is in use.
func (l *openLog) replicateOrPreview(ctx context.Context, c store.Command) (store.Outcome, error) {
	var giveUp time.Time
	for isFirst := true; ; isFirst = false {
		out, err := l.attempt(ctx, c)
		isFull := errors.Is(err, commitlog.ErrStoreFull)
		if (!isFull && !errors.Is(err, commitlog.ErrDiskFull)) || c.Kind != store.KindWrite || (c.RequestID == "" && !c.OnlyRevokes()) {
			return out, l.adviseOnDeletion(c, err)
		}

		if err := l.readIndex(ctx); err != nil {
			return store.Outcome{}, err
		}
		if earlier, ok := l.earlierOutcome(&c); ok {
			return earlier, nil
		}

		switch effect, known := l.effectOf(c); {
		case effect == admission.Nothing:
			return known, nil
		case effect != admission.Grants && isFirst:
			// The rejection may have been based on older data, so try again.
			giveUp = time.Now().Add(maxRetryTime)
		case effect != admission.Removes || !isFull || time.Now().After(giveUp):
			return out, l.adviseOnDeletion(c, err)
		case Sleep(ctx, rand.N(retryDelay)) != nil: // jitter, so that competing commands do not collide again
			return out, err
		}
	}
}

// adviseOnDeletion improves the advice in err, the error from proposing c. The usual advice for a full store
// is to delete data, which does not help if c is itself a deletion. In that case the returned error explains
// how to change c so that it is accepted.
func (l *openLog) adviseOnDeletion(c store.Command, err error) error {
	full, ok := errors.AsType[*commitlog.StoreFullError](err)
	if !ok || len(c.Updates) == 0 {
		return err
	}
	bare := c
	bare.Records = slices.DeleteFunc(slices.Clone(c.Records), func(r store.RecordUpdate) bool { return r.Key == store.MetadataRecord })
	if bare.AddsData() {
		return err
	}
	advised := *full
	switch effect, _ := l.effectOf(bare); {
	case effect == admission.Restricts:
		advised.Fix = "this deletion will pass if it names only stored tuples and has no metadata or large preconditions, so retry it that way"
	case len(bare.Records) < len(c.Records):
		advised.Fix = "this deletion will pass without its metadata, so retry it without metadata"
	}
	return &advised
}

// effectOf previews c against this node's data, and classifies its effect for admission control. The outcome
// is meaningful only if the effect is admission.Nothing.
func (l *openLog) effectOf(c store.Command) (admission.Effect, store.Outcome) {
	c.Time = l.requestTime().UnixNano()
	c.ForgetsRequests = true
	effect, preview := admission.EffectOf(l.Store(), &c)
	if l.Store().IsDropped() {
		// The node is loading a snapshot, so the preview may have missed the tenant.
		return admission.Grants, store.Outcome{}
	}
	out := preview.Outcome
	if out.Code == store.OK && !out.Replayed {
		out.Counts.Unchanged = len(c.Updates)
	}
	return effect, out
}

// attempt proposes c. If l.retries is true and c has no request ID, it retries a write whose outcome is
// unknown.
func (l *openLog) attempt(ctx context.Context, c store.Command) (store.Outcome, error) {
	if l.retries && c.Kind == store.KindWrite && c.RequestID == "" {
		return l.replicateWithRetries(ctx, c)
	}
	return l.replicateOnce(ctx, c)
}

// replicateWithRetries gives c a request ID, and proposes it until its outcome is known.
func (l *openLog) replicateWithRetries(ctx context.Context, c store.Command) (store.Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, maxRetryTime)
	defer cancel()
	c.RequestID = l.newRequestID()
	out, err := l.replicateOnce(ctx, c)
	if err == nil && isRejectedForItsTime(out) {
		// The request ID had a bad timestamp, because this node has just started and did not know the
		// cluster's time. Catch up, and try again with a new ID.
		if err := l.readIndex(ctx); err != nil {
			return store.Outcome{}, err
		}
		c.RequestID = l.newRequestID()
		out, err = l.replicateOnce(ctx, c)
	}
	if errors.Is(err, commitlog.ErrUnknownOutcome) {
		return l.retry(ctx, c, err)
	}
	return out, err
}

// proposeIdempotent proposes a command that cannot take effect twice, such as creating a tenant. If l.retries
// is true, it retries after an unknown outcome, without needing a request ID. If a retry ends with one of the
// given codes, an earlier attempt must have taken effect, so the call succeeds.
func (l *openLog) proposeIdempotent(ctx context.Context, c store.Command, done ...store.Code) error {
	ctx, cancel := context.WithTimeout(ctx, maxRetryTime)
	defer cancel()
	out, err := l.replicateOnce(ctx, c)
	if l.retries && errors.Is(err, commitlog.ErrUnknownOutcome) {
		out, err = l.retry(ctx, c, err)
		if err == nil && slices.Contains(done, out.Code) {
			return nil
		}
	}
	switch {
	case err != nil:
		return proposeError(err)
	case out.Code != store.OK:
		return outcomeError(out, &c)
	}
	return nil
}

// retry proposes c again until its outcome is known. Its last argument is the error from the first attempt.
//
// The first attempt may have succeeded, so an error from a later attempt proves nothing. If all retries fail,
// retry reports an unknown outcome.
//
// An outcome from the store, however, is final. Either the store has recorded it under the request ID, or the
// schema or tenant that c requires is gone. In both cases, no other attempt can succeed later.
func (l *openLog) retry(ctx context.Context, c store.Command, unknown error) (store.Outcome, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if l.service.opts.Retries != nil {
		defer context.AfterFunc(l.service.opts.Retries, cancel)()
	}

	for Sleep(ctx, retryDelay) == nil {
		if out, ok := l.earlierOutcome(&c); ok {
			return out, nil
		}
		out, err := l.replicateOnce(ctx, c)
		if err == nil && !isRejectedForItsTime(out) {
			return out, nil
		}
		if err == nil || errors.Is(err, commitlog.ErrClosed) || errors.Is(err, commitlog.ErrFailed) || l.checkNotRecovered() != nil {
			// The store rejects the request ID, the node has stopped, or the log has been recovered. More
			// retries cannot reveal the outcome.
			break
		}
	}

	return store.Outcome{}, &Error{
		Reason:  apierr.UnknownOutcome,
		Message: "the outcome of the write is unknown",
		Fix:     "read the data to find out whether it took effect",
		Err:     fmt.Errorf("retry request %q: %s", c.RequestID, unknown.Error()),
	}
}

// isRejectedForItsTime reports whether the store rejected a command because the timestamp in its request ID
// is too old or in the future. Such an outcome says nothing about earlier attempts.
func isRejectedForItsTime(out store.Outcome) bool {
	return out.Code == store.CodeRequestTooOld || out.Code == store.CodeRequestInFuture
}

// requestTime returns the timestamp to put into a new request ID. It is the time that the log would assign to
// a command now.
func (l *openLog) requestTime() time.Time {
	now := l.service.now()
	if lead := l.Clock().Lead(); lead > 0 {
		now = l.Clock().Read().Wall - int64(lead)
	}
	return time.Unix(0, max(now, l.Store().Watermark().Time))
}

// newRequestID returns a new UUIDv7. Its timestamp comes from requestTime rather than from the wall clock,
// which may be behind the cluster's time.
func (l *openLog) newRequestID() string {
	id := uuid.New()
	// The first 8 bytes are 48 bits of Unix milliseconds, the version 7, and 12 zero bits.
	binary.BigEndian.PutUint64(id[:], uint64(l.requestTime().UnixMilli())<<16|0x7000)
	return id.String()
}
