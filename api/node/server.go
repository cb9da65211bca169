package node

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	nodev1 "github.com/pemba-authz/pemba/proto/pemba/node/v1"
)

// server implements the gRPC service that other members call.
type server struct {
	nodev1.UnimplementedNodeServiceServer
	service *cluster.Service
	// closing is closed when the node stops serving.
	closing <-chan struct{}
}

// maxPendingBatches limits how many batches on one stream may be waiting for their results.
const maxPendingBatches = 16

// Propose submits batches of commands as they arrive. A second goroutine sends the results in order, so a
// batch does not have to wait for the results of the previous batch.
func (s *server) Propose(stream grpc.BidiStreamingServer[nodev1.ProposeRequest, nodev1.ProposeResponse]) error {
	batches := make(chan func() []cluster.Result, maxPendingBatches)
	sent := make(chan error, 1)
	go func() { sent <- sendResults(stream, batches) }()
	err := submit(stream, s.service, batches)
	close(batches)
	return errors.Join(err, <-sent)
}

// submit receives batches of commands and submits them to the service until the stream ends. For each batch,
// it queues a function that waits for the batch's results.
func submit(
	stream grpc.BidiStreamingServer[nodev1.ProposeRequest, nodev1.ProposeResponse], service *cluster.Service, batches chan<- func() []cluster.Result,
) error {
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		select {
		case batches <- service.Submit(stream.Context(), cluster.Batch{Entry: r.GetEntry(), Sender: r.GetSender(), ID: r.GetGroupId(), Timestamp: r.GetTimestamp()}):
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

// sendResults waits for the results of each batch and sends them in order. After an error, it keeps draining
// the channel so that submit does not block.
func sendResults(stream grpc.BidiStreamingServer[nodev1.ProposeRequest, nodev1.ProposeResponse], batches <-chan func() []cluster.Result) error {
	var err error
	for results := range batches {
		reply := &nodev1.ProposeResponse{}
		for _, r := range results() {
			reply.Results = append(reply.Results, resultOut(r))
		}
		if err == nil {
			err = stream.Send(reply)
		}
	}
	return err
}

// attachFailure is a server interceptor that applies wrapFailure to the error of a unary method.
func attachFailure(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	reply, err := handle(ctx, request)
	if err != nil {
		return nil, wrapFailure(err)
	}
	return reply, nil
}

// wrapFailure converts err to a gRPC status with a Failure in its details.
func wrapFailure(err error) error {
	f := cluster.FailureOf(err)
	st, attachErr := status.New(codes.FailedPrecondition, f.Message).WithDetails(failureOut(f))
	if attachErr != nil {
		return status.Error(codes.Unknown, f.Message)
	}
	return st.Err()
}

func (s *server) ReadIndex(stream nodev1.NodeService_ReadIndexServer) error {
	return serveCalls(stream, s.closing, func(r *nodev1.ReadIndexRequest) (*nodev1.ReadIndexResponse, error) {
		rev, err := s.service.ReadIndex(stream.Context(), termReportIn(r.GetCaller()))
		return &nodev1.ReadIndexResponse{Revision: rev}, err
	})
}

func (s *server) Timestamp(context.Context, *nodev1.TimestampRequest) (*nodev1.TimestampResponse, error) {
	return &nodev1.TimestampResponse{Timestamp: s.service.Timestamp()}, nil
}

func (s *server) AwaitedCommands(_ context.Context, r *nodev1.AwaitedCommandsRequest) (*nodev1.AwaitedCommandsResponse, error) {
	return &nodev1.AwaitedCommandsResponse{Awaited: s.service.AwaitedCommands(r.GetGroupId())}, nil
}

func (s *server) Term(stream nodev1.NodeService_TermServer) error {
	return serveCalls(stream, s.closing, func(*nodev1.TermRequest) (*nodev1.TermResponse, error) {
		return &nodev1.TermResponse{Report: termReportOut(s.service.Term())}, nil
	})
}

func (s *server) Discover(context.Context, *nodev1.DiscoverRequest) (*nodev1.DiscoverResponse, error) {
	return nodeInfoOut(s.service.Info()), nil
}

func (s *server) Promise(ctx context.Context, r *nodev1.PromiseRequest) (*nodev1.PromiseResponse, error) {
	return &nodev1.PromiseResponse{}, s.service.Promise(ctx, planIn(r))
}

func (s *server) Join(ctx context.Context, r *nodev1.JoinRequest) (*nodev1.JoinResponse, error) {
	reply, err := s.service.Join(ctx, joinIn(r))
	return joinedOut(reply), err
}

func (s *server) Operate(ctx context.Context, r *nodev1.OperateRequest) (*nodev1.OperateResponse, error) {
	leader, err := s.service.Operate(ctx, cluster.Operation{
		Kind:  cluster.OperationKind(r.GetKind()),
		ID:    r.GetId(),
		Force: r.GetForce(),
		By:    commitlog.Actor{Name: r.GetCaller(), Address: r.GetAddress()},
	})
	return &nodev1.OperateResponse{LeaderId: leader}, err
}

func (s *server) ReportRollback(_ context.Context, r *nodev1.ReportRollbackRequest) (*nodev1.ReportRollbackResponse, error) {
	return &nodev1.ReportRollbackResponse{}, s.service.ReportRollback(cluster.LogPosition{Term: r.GetAckedTerm(), Index: r.GetAckedIndex()})
}

func (s *server) Disk(ctx context.Context, r *nodev1.DiskRequest) (*nodev1.DiskResponse, error) {
	report, err := s.service.Disk(ctx, r.GetProbe())
	return diskReportOut(report), err
}

func (s *server) Status(ctx context.Context, _ *nodev1.StatusRequest) (*nodev1.StatusResponse, error) {
	st, err := s.service.Status(ctx)
	return statusOut(st), err
}

func (s *server) Mark(ctx context.Context, r *nodev1.MarkRequest) (*nodev1.MarkResponse, error) {
	return &nodev1.MarkResponse{}, s.service.Mark(ctx, r.GetMarker())
}

func (s *server) Hash(ctx context.Context, r *nodev1.HashRequest) (*nodev1.HashResponse, error) {
	report, err := s.service.Hash(ctx, r.GetMarker())
	return &nodev1.HashResponse{Revision: report.Hash.Revision, Sum: report.Hash.Sum[:], Version: report.Version, Problem: report.Problem}, err
}

func (s *server) ReadAudit(ctx context.Context, r *nodev1.ReadAuditRequest) (*nodev1.ReadAuditResponse, error) {
	part, err := s.service.Audit(ctx, r.GetRejected(), audit.Request{At: r.GetPosition(), IsNewest: r.GetNewest(), Owners: r.GetOwners()})
	return &nodev1.ReadAuditResponse{After: part.After, Until: part.Until, Lines: audit.Compress(part.Lines)}, err
}
