package native

import (
	"context"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/backup"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	backupPart  = 256 << 10 // bytes in a message
	backupStall = 4         // times Config.MaxStall, because clients may wait for a remote store
)

// Backup streams an archive.
func (s *clusterServer) Backup(_ *pembav1.BackupRequest, stream grpc.ServerStreamingServer[pembav1.BackupResponse]) error {
	leave, err := s.streams.reads.take(stream.Context())
	if err != nil {
		return err
	}
	defer leave()
	ctx, cancel := s.streams.lasting(stream.Context())
	defer cancel()
	bounded, release := s.bounded(ctx)
	defer release()
	b, err := s.service.Backup(bounded, guard.Caller(ctx))
	if err != nil {
		return stopped(ctx, err)
	}
	source := backup.NewSource(b.Data, backup.Manifest{Time: b.Time, Level: b.Level, Version: s.version})
	return source.Write(&backupStream{ctx, stream, s.streams})
}

// backupStream sends what is written to it.
type backupStream struct {
	ctx     context.Context // from streams.lasting
	stream  grpc.ServerStreamingServer[pembav1.BackupResponse]
	streams *streams
}

func (b *backupStream) Write(p []byte) (int, error) {
	for sent := 0; sent < len(p); {
		if err := b.ctx.Err(); err != nil {
			return sent, stopped(b.ctx, err)
		}
		part := p[sent:min(sent+backupPart, len(p))]
		if err := sendWithin(b.stream, &pembav1.BackupResponse{Data: part}, backupStall*b.streams.stall); err != nil {
			return sent, err
		}
		sent += len(part)
	}
	return len(p), nil
}
