package authz

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/store"
)

// A Backup is the data of a cluster at one revision. Package backup makes an archive of it.
type Backup struct {
	Data  *store.Capture
	Time  time.Time // in whole seconds
	Level int       // feature level that a node needs to read Data
}

// Backup captures the data of the whole cluster, reserved tenants included. It contains every
// write that was acknowledged before the call. Callers must be allowed to see everything.
func (s *Service) Backup(ctx context.Context, by Caller) (*Backup, error) {
	if err := s.catchUp(ctx); err != nil {
		return nil, err
	}
	capture := s.node.Store().Capture()
	if capture.IsDropped() {
		return nil, notReady()
	}
	s.recordCall(audit.Backup, by, "", "pemba.v1.ClusterService/Backup")
	return &Backup{Data: capture, Time: s.node.Now().UTC().Truncate(time.Second), Level: s.node.FeatureLevel()}, nil
}
