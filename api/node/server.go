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

// server implements the service for other members.
type server struct {
	nodev1.UnimplementedNodeServiceServer
	service *cluster.Service
}

// maxGroups is the number of groups per stream that may wait for their results.
const maxGroups = 16

// Propose submits groups as they arrive. A second goroutine sends the results
// in order, so that a group does not have to wait for the results of the one
// before.
func (s *server) Propose(stream grpc.BidiStreamingServer[nodev1.ProposeRequest, nodev1.ProposeResponse]) error {
	groups := make(chan func() []cluster.Result, maxGroups)
	sent := make(chan error, 1)
	go func() { sent <- sendResults(stream, groups) }()
	err := submit(stream, s.service, groups)
	close(groups)
	return errors.Join(err, <-sent)
}

// submit receives groups of commands until the stream ends, and submits each to the service. For
// each group, it sends a function that waits for the results to groups.
func submit(
	stream grpc.BidiStreamingServer[nodev1.ProposeRequest, nodev1.ProposeResponse], service *cluster.Service, groups chan<- func() []cluster.Result,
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
		case groups <- service.Submit(stream.Context(), cluster.Group{Entry: r.GetEntry()}):
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

// sendResults waits for the results of each group and sends them, in order. After an error, it keeps
// draining groups, so that submit does not block.
func sendResults(stream grpc.BidiStreamingServer[nodev1.ProposeRequest, nodev1.ProposeResponse], groups <-chan func() []cluster.Result) error {
	var err error
	for results := range groups {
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

// responseOrStatus returns the response f(v) if err is nil. Otherwise it returns err as a gRPC status
// that carries a Failure.
func responseOrStatus[T, R any](v T, err error, f func(T) R) (R, error) {
	if err != nil {
		var none R
		return none, statusOf(err)
	}
	return f(v), nil
}

// statusOf converts err to a status with a Failure.
func statusOf(err error) error {
	f := cluster.FailureOf(err)
	st, attachErr := status.New(codes.FailedPrecondition, f.Message).WithDetails(failureOut(f))
	if attachErr != nil {
		return status.Error(codes.Unknown, f.Message)
	}
	return st.Err()
}

func (s *server) ReadIndex(ctx context.Context, r *nodev1.ReadIndexRequest) (*nodev1.ReadIndexResponse, error) {
	rev, err := s.service.ReadIndex(ctx, termReportIn(r.GetCaller()))
	return responseOrStatus(rev, err, func(rev uint64) *nodev1.ReadIndexResponse { return &nodev1.ReadIndexResponse{Revision: rev} })
}

func (s *server) Term(context.Context, *nodev1.TermRequest) (*nodev1.TermResponse, error) {
	return &nodev1.TermResponse{Report: termReportOut(s.service.Term())}, nil
}

func (s *server) Discover(context.Context, *nodev1.DiscoverRequest) (*nodev1.DiscoverResponse, error) {
	return nodeInfoOut(s.service.Info()), nil
}

func (s *server) Promise(ctx context.Context, r *nodev1.PromiseRequest) (*nodev1.PromiseResponse, error) {
	err := s.service.Promise(ctx, planIn(r))
	return responseOrStatus(0, err, func(int) *nodev1.PromiseResponse { return &nodev1.PromiseResponse{} })
}

func (s *server) Join(ctx context.Context, r *nodev1.JoinRequest) (*nodev1.JoinResponse, error) {
	reply, err := s.service.Join(ctx, joinIn(r))
	return responseOrStatus(reply, err, joinedOut)
}

func (s *server) Operate(ctx context.Context, r *nodev1.OperateRequest) (*nodev1.OperateResponse, error) {
	leader, err := s.service.Operate(ctx, cluster.Operation{
		Kind: cluster.OperationKind(r.GetKind()), ID: r.GetId(), Force: r.GetForce(), By: commitlog.Actor{Name: r.GetCaller(), Address: r.GetAddress()},
	})
	return responseOrStatus(leader, err, func(id string) *nodev1.OperateResponse { return &nodev1.OperateResponse{LeaderId: id} })
}

func (s *server) ReportRollback(_ context.Context, r *nodev1.ReportRollbackRequest) (*nodev1.ReportRollbackResponse, error) {
	err := s.service.ReportRollback(cluster.LogPosition{Term: r.GetAckedTerm(), Index: r.GetAckedIndex()})
	return responseOrStatus(0, err, func(int) *nodev1.ReportRollbackResponse { return &nodev1.ReportRollbackResponse{} })
}

func (s *server) Disk(ctx context.Context, r *nodev1.DiskRequest) (*nodev1.DiskResponse, error) {
	report, err := s.service.Disk(ctx, r.GetProbe())
	return responseOrStatus(report, err, diskReportOut)
}

func (s *server) Status(ctx context.Context, _ *nodev1.StatusRequest) (*nodev1.StatusResponse, error) {
	st, err := s.service.Status(ctx)
	return responseOrStatus(st, err, statusOut)
}

func (s *server) Mark(ctx context.Context, r *nodev1.MarkRequest) (*nodev1.MarkResponse, error) {
	err := s.service.Mark(ctx, r.GetMarker())
	return responseOrStatus(0, err, func(int) *nodev1.MarkResponse { return &nodev1.MarkResponse{} })
}

func (s *server) Hash(ctx context.Context, r *nodev1.HashRequest) (*nodev1.HashResponse, error) {
	report, err := s.service.Hash(ctx, r.GetMarker())
	return responseOrStatus(report, err, func(r cluster.HashReport) *nodev1.HashResponse {
		return &nodev1.HashResponse{Revision: r.Hash.Revision, Sum: r.Hash.Sum[:], Version: r.Version, Problem: r.Problem}
	})
}

func (s *server) ReadAudit(ctx context.Context, r *nodev1.ReadAuditRequest) (*nodev1.ReadAuditResponse, error) {
	part, err := s.service.Audit(ctx, r.GetRefused(), audit.Request{At: r.GetPosition(), IsNewest: r.GetNewest(), Owners: r.GetOwners()})
	return responseOrStatus(part, err, func(p audit.Part) *nodev1.ReadAuditResponse {
		return &nodev1.ReadAuditResponse{After: p.After, Until: p.Until, Lines: audit.Compress(p.Lines)}
	})
}
