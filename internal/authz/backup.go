package authz

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/backup"
)

// Backup captures the data of the whole cluster, reserved tenants included. It contains every
// write that was acknowledged before the call. version is that of this program. Callers must be
// allowed to see everything.
func (s *Service) Backup(ctx context.Context, by Caller, version string) (*backup.Source, error) {
	if err := s.catchUp(ctx); err != nil {
		return nil, err
	}
	capture := s.node.Store().Capture()
	if capture.IsDropped() {
		return nil, notReady()
	}
	s.recordCall(audit.Backup, by, "", "pemba.v1.ClusterService/Backup")
	return backup.NewSource(capture, backup.Manifest{
		Time: s.node.Now().UTC().Truncate(time.Second), Level: s.node.FeatureLevel(), Version: version,
	}), nil
}
