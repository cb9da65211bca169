package authz

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
)

const (
	maxRetryTime = 30 * time.Second // for all attempts of one write; far below store.RequestWindow
	retryPause   = 50 * time.Millisecond
)

// Retrying returns a service for protocols without request IDs. While the outcome of a write is
// unknown, it repeats the write under a request ID of its own, until the context ends and for at
// most 30 seconds. Only then is the error's code UnknownOutcome; after any other error, the write
// has not taken effect and never will. It also repeats the creation and deletion of
// stores, but not of other tenants.
func (s *Service) Retrying() *Service { return &Service{core: s.core, own: s.own, retries: true} }

// replicate proposes c and returns its outcome.
func (s *Service) replicate(ctx context.Context, c store.Command) (store.Outcome, error) {
	if !s.retries || c.Kind != store.KindWrite || c.RequestID != "" {
		return s.replicateOnce(ctx, c)
	}
	ctx, cancel := context.WithTimeout(ctx, maxRetryTime)
	defer cancel()
	c.RequestID = s.newRequestID()
	out, err := s.replicateOnce(ctx, c)
	if err == nil && out.Code == store.CodeRequestTooOld { // this node has just started and did not know the time
		if err := s.readIndex(ctx); err != nil {
			return store.Outcome{}, err
		}
		c.RequestID = s.newRequestID()
		out, err = s.replicateOnce(ctx, c)
	}
	if errors.Is(err, member.ErrUnknownOutcome) {
		return s.retry(ctx, c, err)
	}
	return out, err
}

// proposeRepeatable is propose for a command that cannot take effect twice, even without a request
// ID. done are the outcomes of a repetition which show that its effect is there.
func (s *Service) proposeRepeatable(ctx context.Context, c store.Command, done ...store.Code) error {
	ctx, cancel := context.WithTimeout(ctx, maxRetryTime)
	defer cancel()
	out, err := s.replicateOnce(ctx, c)
	if s.retries && errors.Is(err, member.ErrUnknownOutcome) {
		if out, err = s.retry(ctx, c, err); err == nil && slices.Contains(done, out.Code) {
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

// retry repeats a command whose outcome is unknown. An error of a later attempt says nothing about
// the first one, but an outcome does: the store keeps it under the request ID, or the schema or
// tenant that the command requires is gone.
func (s *Service) retry(ctx context.Context, c store.Command, unknown error) (store.Outcome, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.opts.Retries != nil {
		defer context.AfterFunc(s.opts.Retries, cancel)()
	}
	for sleep(ctx, retryPause) == nil {
		if out, ok := s.earlierOutcome(&c); ok {
			return out, nil
		}
		out, err := s.replicateOnce(ctx, c)
		if err == nil && out.Code != store.CodeRequestTooOld {
			return out, nil
		}
		if err == nil || errors.Is(err, member.ErrClosed) || errors.Is(err, member.ErrFailed) {
			break
		}
	}
	return store.Outcome{}, &Error{Reason: apierr.UnknownOutcome, Message: "the outcome of the write is unknown",
		Fix: "read the data to find out whether it took effect", Err: fmt.Errorf("repeat request %q: %s", c.RequestID, unknown)}
}

// newRequestID returns a UUIDv7 with the cluster's time, because this node's clock may be wrong.
func (s *Service) newRequestID() string {
	id := uuid.New()
	now := max(s.node.Now().UnixNano(), s.node.Store().Time())
	binary.BigEndian.PutUint64(id[:], uint64(now/int64(time.Millisecond))<<16|0x7000)
	return id.String()
}
