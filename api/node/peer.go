package node

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/cluster"
	nodev1 "github.com/pemba-authz/pemba/proto/pemba/node/v1"
)

// peer is the client for another member.
type peer struct {
	conn namedConn
	// client sends its calls over conn.
	client nodev1.NodeServiceClient
}

// unwrapFailure returns the error described by the Failure in the details of a gRPC status. It
// returns err unchanged if there is no Failure.
func unwrapFailure(err error) error {
	for _, d := range status.Convert(err).Details() {
		if f, ok := d.(*nodev1.Failure); ok {
			return failureIn(f)
		}
	}
	return err
}

func (p *peer) ReadIndex(ctx context.Context, caller cluster.TermReport) (uint64, error) {
	reply, err := p.conn.peers.readIndexStreams.call(ctx, p.conn, p.client.ReadIndex, &nodev1.ReadIndexRequest{Caller: termReportOut(caller)})
	return reply.GetRevision(), err
}

func (p *peer) Timestamp(ctx context.Context) (int64, error) {
	reply, err := p.client.Timestamp(ctx, &nodev1.TimestampRequest{})
	return reply.GetTimestamp(), err
}

func (p *peer) AwaitedCommands(ctx context.Context, batchID uint64) ([]bool, error) {
	reply, err := p.client.AwaitedCommands(ctx, &nodev1.AwaitedCommandsRequest{GroupId: batchID})
	return reply.GetAwaited(), err
}

func (p *peer) Term(ctx context.Context) (cluster.TermReport, error) {
	reply, err := p.conn.peers.termStreams.call(ctx, p.conn, p.client.Term, &nodev1.TermRequest{})
	return termReportIn(reply.GetReport()), err
}

func (p *peer) Info(ctx context.Context) (cluster.NodeInfo, error) {
	reply, err := p.client.Discover(ctx, &nodev1.DiscoverRequest{})
	return nodeInfoIn(reply), err
}

func (p *peer) Promise(ctx context.Context, promise cluster.BootstrapPlan) error {
	_, err := p.client.Promise(ctx, planOut(promise))
	return err
}

func (p *peer) Join(ctx context.Context, r cluster.JoinRequest) (cluster.Joined, error) {
	reply, err := p.client.Join(ctx, joinOut(r))
	return joinedIn(reply), err
}

func (p *peer) Operate(ctx context.Context, o cluster.Operation) (string, error) {
	r := &nodev1.OperateRequest{Kind: string(o.Kind), Id: o.ID, Force: o.Force, Caller: o.By.Name, Address: o.By.Address}
	reply, err := p.client.Operate(ctx, r)
	// Errors from the other node have already been unwrapped, so a gRPC status means that the connection
	// failed. The request may still have arrived.
	if _, isStatus := status.FromError(err); isStatus && err != nil {
		err = fmt.Errorf("%w: %w", cluster.ErrUnknownOutcome, err)
	}
	return reply.GetLeaderId(), err
}

func (p *peer) ReportRollback(ctx context.Context, acked cluster.LogPosition) error {
	request := &nodev1.ReportRollbackRequest{AckedTerm: acked.Term, AckedIndex: acked.Index}
	_, err := p.client.ReportRollback(ctx, request)
	return err
}

func (p *peer) Disk(ctx context.Context, probe bool) (cluster.DiskReport, error) {
	reply, err := p.client.Disk(ctx, &nodev1.DiskRequest{Probe: probe})
	return diskReportIn(reply), err
}

func (p *peer) Status(ctx context.Context) (cluster.NodeStatus, error) {
	reply, err := p.client.Status(ctx, &nodev1.StatusRequest{})
	return statusIn(reply), err
}

func (p *peer) Mark(ctx context.Context, marker string) error {
	_, err := p.client.Mark(ctx, &nodev1.MarkRequest{Marker: marker})
	return err
}

func (p *peer) Hash(ctx context.Context, marker string) (cluster.HashReport, error) {
	reply, err := p.client.Hash(ctx, &nodev1.HashRequest{Marker: marker})
	report := cluster.HashReport{Hash: cluster.StateHash{Revision: reply.GetRevision()}, Version: reply.GetVersion(), Problem: reply.GetProblem()}
	copy(report.Hash.Sum[:], reply.GetSum())
	return report, err
}

// maxAuditBytes is the maximum size of a response that carries compressed audit records.
const maxAuditBytes = 256 << 20

func (p *peer) Audit(ctx context.Context, rejected bool, request audit.Request) (audit.Part, error) {
	message := &nodev1.ReadAuditRequest{Rejected: rejected, Position: request.At, Newest: request.IsNewest, Owners: request.Owners}
	reply, err := p.client.ReadAudit(ctx, message, grpc.MaxCallRecvMsgSize(maxAuditBytes))
	if err != nil {
		return audit.Part{}, err
	}
	lines, err := audit.Decompress(reply.GetLines())
	return audit.Part{After: reply.GetAfter(), Until: reply.GetUntil(), Lines: lines}, err
}

// Propose opens a stream of commands. It returns once the other node has accepted the stream, so no
// command has been sent if Propose returns an error.
func (p *peer) Propose(ctx context.Context) (cluster.Proposals, error) {
	stream, err := p.client.Propose(ctx)
	if err != nil {
		return nil, err
	}
	return proposals{stream}, nil
}

// proposals implements cluster.Proposals.
type proposals struct {
	stream grpc.BidiStreamingClient[nodev1.ProposeRequest, nodev1.ProposeResponse]
}

func (p proposals) Send(b cluster.Batch) error {
	return p.stream.Send(&nodev1.ProposeRequest{Entry: b.Entry, Sender: b.Sender, GroupId: b.ID, Timestamp: b.Timestamp})
}

func (p proposals) Recv() ([]cluster.Result, error) {
	reply, err := p.stream.Recv()
	if err != nil {
		return nil, err
	}
	results := make([]cluster.Result, len(reply.GetResults()))
	for i, r := range reply.GetResults() {
		results[i] = resultIn(r)
	}
	return results, nil
}
