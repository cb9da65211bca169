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
	peers *Peers
	addr  string
	name  cluster.NodeName
}

// invoke calls a gRPC method of p with the request, and passes the response through convert.
// If the peer answers with a Failure, invoke returns the error that the Failure describes.
func invoke[Q, R, T any](
	ctx context.Context,
	p *peer,
	method func(nodev1.NodeServiceClient, context.Context, Q, ...grpc.CallOption) (R, error),
	request Q,
	convert func(R) T,
) (T, error) {
	var none T
	c, err := p.peers.conn(p.addr, p.name)
	if err != nil {
		return none, err
	}
	reply, err := method(nodev1.NewNodeServiceClient(c), ctx, request)
	if err != nil {
		return none, unwrapFailure(err)
	}
	return convert(reply), nil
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

// discardResponse is the convert function of invoke for methods whose response is empty.
func discardResponse[R any](R) struct{} { return struct{}{} }

func (p *peer) ReadIndex(ctx context.Context, caller cluster.TermReport) (uint64, error) {
	request := &nodev1.ReadIndexRequest{Caller: termReportOut(caller)}
	return invoke(ctx, p, nodev1.NodeServiceClient.ReadIndex, request, (*nodev1.ReadIndexResponse).GetRevision)
}

func (p *peer) Term(ctx context.Context) (cluster.TermReport, error) {
	convert := func(r *nodev1.TermResponse) cluster.TermReport { return termReportIn(r.GetReport()) }
	return invoke(ctx, p, nodev1.NodeServiceClient.Term, &nodev1.TermRequest{}, convert)
}

func (p *peer) Info(ctx context.Context) (cluster.NodeInfo, error) {
	convert := func(r *nodev1.DiscoverResponse) cluster.NodeInfo { return nodeInfoIn(r) }
	return invoke(ctx, p, nodev1.NodeServiceClient.Discover, &nodev1.DiscoverRequest{}, convert)
}

func (p *peer) Promise(ctx context.Context, promise cluster.BootstrapPlan) error {
	_, err := invoke(ctx, p, nodev1.NodeServiceClient.Promise, planOut(promise), discardResponse[*nodev1.PromiseResponse])
	return err
}

func (p *peer) Join(ctx context.Context, r cluster.JoinRequest) (cluster.Joined, error) {
	return invoke(ctx, p, nodev1.NodeServiceClient.Join, joinOut(r), joinedIn)
}

func (p *peer) Operate(ctx context.Context, o cluster.Operation) (string, error) {
	r := &nodev1.OperateRequest{Kind: string(o.Kind), Id: o.ID, Force: o.Force, Caller: o.By.Name, Address: o.By.Address}
	leader, err := invoke(ctx, p, nodev1.NodeServiceClient.Operate, r, (*nodev1.OperateResponse).GetLeaderId)
	// An error that is still a gRPC status comes from the connection, so the request may have arrived.
	if _, isStatus := status.FromError(err); isStatus && err != nil {
		err = fmt.Errorf("%w: %w", cluster.ErrUnknownOutcome, err)
	}
	return leader, err
}

func (p *peer) ReportRollback(ctx context.Context, acked cluster.LogPosition) error {
	request := &nodev1.ReportRollbackRequest{AckedTerm: acked.Term, AckedIndex: acked.Index}
	_, err := invoke(ctx, p, nodev1.NodeServiceClient.ReportRollback, request, discardResponse[*nodev1.ReportRollbackResponse])
	return err
}

func (p *peer) Disk(ctx context.Context, probe bool) (cluster.DiskReport, error) {
	return invoke(ctx, p, nodev1.NodeServiceClient.Disk, &nodev1.DiskRequest{Probe: probe}, diskReportIn)
}

func (p *peer) Status(ctx context.Context) (cluster.NodeStatus, error) {
	return invoke(ctx, p, nodev1.NodeServiceClient.Status, &nodev1.StatusRequest{}, statusIn)
}

func (p *peer) Mark(ctx context.Context, marker string) error {
	_, err := invoke(ctx, p, nodev1.NodeServiceClient.Mark, &nodev1.MarkRequest{Marker: marker}, discardResponse[*nodev1.MarkResponse])
	return err
}

func (p *peer) Hash(ctx context.Context, marker string) (cluster.HashReport, error) {
	convert := func(r *nodev1.HashResponse) cluster.HashReport {
		report := cluster.HashReport{Hash: cluster.StateHash{Revision: r.GetRevision()}, Version: r.GetVersion(), Problem: r.GetProblem()}
		copy(report.Hash.Sum[:], r.GetSum())
		return report
	}
	return invoke(ctx, p, nodev1.NodeServiceClient.Hash, &nodev1.HashRequest{Marker: marker}, convert)
}

// maxAuditBytes bounds the compressed records of the audit trail in one message, in bytes.
const maxAuditBytes = 256 << 20

func (p *peer) Audit(ctx context.Context, refused bool, request audit.Request) (audit.Part, error) {
	read := func(c nodev1.NodeServiceClient, ctx context.Context, r *nodev1.ReadAuditRequest, _ ...grpc.CallOption) (*nodev1.ReadAuditResponse, error) {
		return c.ReadAudit(ctx, r, grpc.MaxCallRecvMsgSize(maxAuditBytes))
	}
	unchanged := func(r *nodev1.ReadAuditResponse) *nodev1.ReadAuditResponse { return r }
	message := &nodev1.ReadAuditRequest{Refused: refused, Position: request.At, Newest: request.IsNewest, Owners: request.Owners}
	reply, err := invoke(ctx, p, read, message, unchanged)
	if err != nil {
		return audit.Part{}, err
	}
	lines, err := audit.Decompress(reply.GetLines())
	return audit.Part{After: reply.GetAfter(), Until: reply.GetUntil(), Lines: lines}, err
}

// Propose opens a stream of commands. It returns once the other node has accepted the stream, so no
// command has been sent if Propose returns an error.
func (p *peer) Propose(ctx context.Context) (cluster.Proposals, error) {
	c, err := p.peers.conn(p.addr, p.name)
	if err != nil {
		return nil, err
	}
	stream, err := nodev1.NewNodeServiceClient(c).Propose(ctx)
	if err != nil {
		return nil, err
	}
	return proposals{stream}, nil
}

// proposals implements cluster.Proposals.
type proposals struct {
	stream grpc.BidiStreamingClient[nodev1.ProposeRequest, nodev1.ProposeResponse]
}

func (s proposals) Send(g cluster.Group) error {
	return s.stream.Send(&nodev1.ProposeRequest{Entry: g.Entry})
}

func (s proposals) Recv() ([]cluster.Result, error) {
	reply, err := s.stream.Recv()
	if err != nil {
		return nil, err
	}
	results := make([]cluster.Result, len(reply.GetResults()))
	for i, r := range reply.GetResults() {
		results[i] = resultIn(r)
	}
	return results, nil
}
