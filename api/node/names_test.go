package node

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/test/harness"
)

func (m *testMember) name() cluster.NodeName {
	s := m.Info()
	return cluster.NodeName{Cluster: s.ClusterID, RecoveryEpoch: s.RecoveryEpoch, ID: s.NodeID}
}

// alone starts a cluster with the single member n1.
func alone(t *testing.T) (*testMember, *Peers) {
	t.Helper()
	m := start(t, config(t, "n1"), harness.Listen(t))
	ready(t, m)
	return m, m.cfg.Peers.(*Peers)
}

// otherNames returns names that differ from name in one respect each.
func otherNames(name cluster.NodeName) map[string]cluster.NodeName {
	return map[string]cluster.NodeName{
		"another cluster":    {Cluster: "other", RecoveryEpoch: name.RecoveryEpoch, ID: name.ID},
		"another generation": {Cluster: name.Cluster, RecoveryEpoch: name.RecoveryEpoch + 1, ID: name.ID},
		"another member":     {Cluster: name.Cluster, RecoveryEpoch: name.RecoveryEpoch, ID: "n2"},
		"no cluster":         {ID: name.ID},
	}
}

// closedMethods returns a function for each method that p has registered, except for the methods in
// openMethods. Each function calls its method with an empty request.
func closedMethods(t *testing.T, p *Peers) map[string]func(context.Context, grpc.ClientConnInterface) error {
	t.Helper()
	calls := map[string]func(context.Context, grpc.ClientConnInterface) error{}
	for service, info := range p.server.GetServiceInfo() {
		for _, m := range info.Methods {
			if m.Name == "Discover" || m.Name == "Promise" {
				continue
			}
			method := "/" + service + "/" + m.Name
			calls[m.Name] = func(ctx context.Context, c grpc.ClientConnInterface) error {
				if !m.IsClientStream && !m.IsServerStream {
					return c.Invoke(ctx, method, &emptypb.Empty{}, &emptypb.Empty{})
				}
				stream, err := c.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
				if err != nil {
					return err
				}
				// If the stream has ended, RecvMsg returns the reason.
				_ = stream.SendMsg(&emptypb.Empty{})
				return stream.RecvMsg(&emptypb.Empty{})
			}
		}
	}
	if calls["Propose"] == nil || calls["ReadIndex"] == nil {
		t.Fatalf("got %d methods, want all of the node service", len(calls))
	}
	return calls
}

func TestNames_EveryMethodRejectsCallsForAnotherNode(t *testing.T) {
	m, p := alone(t)
	// This connection does not check names, so only the server can reject the call.
	conn, err := p.connect(m.Info().Addr)
	if err != nil {
		t.Fatal(err)
	}
	contexts := map[string]context.Context{"no name": deadline(t)}
	for what, name := range otherNames(m.name()) {
		contexts[what] = metadata.AppendToOutgoingContext(deadline(t), nameKey, encodeName(name))
	}
	for method, call := range closedMethods(t, p) {
		for what, ctx := range contexts {
			if err := call(ctx, conn); status.Code(err) != codes.PermissionDenied {
				t.Errorf("%s for %s: got %v, want a refusal", method, what, err)
			}
		}
	}
	if alarms := m.Status().Alarms; len(alarms) > 0 {
		t.Errorf("got %v, want no alarm because of callers", alarms)
	}
}

func TestNames_EveryMethodDiscardsResponsesFromAnotherNode(t *testing.T) {
	m, own := alone(t)
	// The other node does not check names and responds to every call, so only the client can reject the
	// response.
	var header atomic.Pointer[metadata.MD]
	other := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		return errors.Join(stream.SendHeader(*header.Load()), stream.SendMsg(&emptypb.Empty{}))
	}))
	l := harness.Listen(t)
	go func() { _ = other.Serve(l) }()
	defer other.Stop()
	p := New(nil)
	defer p.Close()
	p.Serve(own.service, nil, func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	})
	conn := namedConn{peers: p, addr: l.Addr().String(), want: m.name()}
	respondAs := func(name cluster.NodeName) { header.Store(&metadata.MD{nameKey: {encodeName(name)}}) }
	for method, call := range closedMethods(t, own) {
		respondAs(m.name())
		if err := call(deadline(t), conn); err != nil {
			t.Errorf("%s answered by the right node: %v", method, err)
		}
		for what, name := range otherNames(m.name()) {
			respondAs(name)
			if err := call(deadline(t), conn); !errors.As(err, new(*cluster.WrongNodeError)) {
				t.Errorf("%s answered by %s: got %v, want a WrongNodeError", method, what, err)
			}
		}
		header.Store(&metadata.MD{})
		if err := call(deadline(t), conn); err == nil {
			t.Errorf("%s answered without a name: got no error", method)
		}
	}
}

func TestNames_ConnectionThatReachesAnotherProcessIsRejected(t *testing.T) {
	first, p := alone(t)
	second, _ := alone(t)
	var target atomic.Pointer[testMember]
	target.Store(first)
	conns := make(chan net.Conn, 64)
	client := New(nil)
	defer client.Close()
	client.Serve(p.service, nil, func(ctx context.Context, _ string) (net.Conn, error) {
		conn, err := p.dial(ctx, target.Load().Info().Addr)
		if err == nil {
			conns <- conn
		}
		return conn, err
	})
	peer := client.Peer("leader:7", first.name())
	if _, err := peer.ReadIndex(deadline(t), cluster.TermReport{}); err != nil {
		t.Fatal(err)
	}
	target.Store(second)
	(<-conns).Close()
	for ctx := deadline(t); ; {
		_, err := peer.ReadIndex(ctx, cluster.TermReport{})
		if errors.As(err, new(*cluster.WrongNodeError)) {
			break
		}
		if status.Code(err) != codes.Unavailable {
			t.Fatalf("got %v, want a broken connection and then a WrongNodeError", err)
		}
	}
	if _, err := peer.Propose(deadline(t)); !errors.Is(err, cluster.ErrNotProposed) {
		t.Errorf("opening a stream: got %v, want %v", err, cluster.ErrNotProposed)
	}
	if s, err := peer.Info(deadline(t)); err != nil || s.ClusterID != second.name().Cluster {
		t.Errorf("got %+v, %v; want the description of the second node", s, err)
	}
}

// headerStream is a server stream that only accepts a header.
type headerStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (headerStream) SendHeader(metadata.MD) error { return nil }
func (s headerStream) Context() context.Context   { return s.ctx }

// For the behavior of a namedStream, see TestStreams_EndWhenTheNodeJoinsAnotherCluster.
func TestNames_HandlersGetANamedStream(t *testing.T) {
	m, p := alone(t)
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(nameKey, encodeName(m.name())))
	var got grpc.ServerStream
	err := p.admitStream(nil, headerStream{ctx: ctx}, &grpc.StreamServerInfo{}, func(_ any, stream grpc.ServerStream) error {
		got = stream
		return nil
	})
	if named, ok := got.(namedStream); err != nil || !ok || named.admitted != m.name() {
		t.Errorf("got a %T and the error %v, want a namedStream for %v", got, err, m.name())
	}
}
