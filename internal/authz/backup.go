package authz

import (
	"context"
	"errors"
	"time"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/store"
)

// A Backup holds the data of a cluster at one revision. Package backup writes it to an archive.
type Backup struct {
	Data *store.Capture
	// Time is the time of the capture, in whole seconds.
	Time time.Time
	// Level is the feature level that a node needs to read Data.
	Level int
}

// Backup captures the data of the whole cluster, including reserved tenants. The backup contains
// every write that was acknowledged before the call. Backup does not check rights, so only callers
// who may see everything must reach it.
func (s *Service) Backup(ctx context.Context, by Caller) (*Backup, error) {
	if err := s.catchUp(ctx); err != nil {
		return nil, err
	}
	capture := s.node.Store().Capture()
	if capture.IsDropped() {
		return nil, notReady()
	}
	s.recordCall(ctx, audit.Backup, by, "", "pemba.v1.ClusterService/Backup")
	return &Backup{Data: capture, Time: s.node.Now().UTC().Truncate(time.Second), Level: s.cluster.FeatureLevel()}, nil
}

// WriteError converts an error of writing b.Data for the caller of Backup. If the node has discarded the
// data in the meantime, the caller should ask another node. Other errors, and nil, are returned unchanged.
func (b *Backup) WriteError(err error) error {
	if errors.Is(err, store.ErrDiscarded) {
		return notReady()
	}
	return err
}
