package native

import (
	"context"
	"slices"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store/backup"
)

// backupPart is the largest number of archive bytes in one message.
const backupPart = 256 << 10

// Backup streams a backup archive to the client. If the caller already has a backup in progress, Backup waits
// for it to finish.
func (s *clusterServer) Backup(r *pembav1.BackupRequest, stream grpc.ServerStreamingServer[pembav1.BackupResponse]) error {
	ctx := stream.Context()
	// Run one backup per caller at a time, because writing an archive needs 4 bytes of memory per object plus
	// several megabytes of buffers.
	release, err := s.backups.Acquire(ctx, work.Of(ctx).Owner())
	if err != nil {
		return authz.WorkError(err)
	}
	defer release()
	var b *authz.Backup
	switch {
	case r.GetOnlyTenant() != "":
		b, err = s.backupTenant(ctx, r.GetOnlyTenant())
		err = withFieldRenamed(err, "tenant", "only_tenant")
	case s.raft == nil:
		return errNoWholeBackup
	default:
		b, err = s.service.Backup(ctx, guard.CallerOf(ctx), s.raft)
	}
	if err != nil {
		return err
	}
	source := backup.NewSource(b.Data, backup.Manifest{Time: b.Time, Version: s.version, Partial: b.IsPartial})
	return source.Write(backupStream{stream})
}

// A backupStream is an io.Writer that sends its input to the client as BackupResponse messages.
type backupStream struct {
	stream grpc.ServerStreamingServer[pembav1.BackupResponse]
}

func (b backupStream) Write(p []byte) (sent int, err error) {
	for part := range slices.Chunk(p, backupPart) {
		if err := b.stream.Context().Err(); err != nil {
			return sent, err
		}
		if err := b.stream.Send(&pembav1.BackupResponse{Data: part}); err != nil {
			return sent, err
		}
		sent += len(part)
	}
	return sent, nil
}

func (s *clusterServer) backupTenant(ctx context.Context, name string) (*authz.Backup, error) {
	tenant, err := s.service.Tenant(ctx, name)
	if err != nil {
		return nil, err
	}
	return tenant.Backup(ctx, guard.CallerOf(ctx))
}
