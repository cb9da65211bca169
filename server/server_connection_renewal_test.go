package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/internal/clienttls"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testcerts"
)

// gRPC resends a rejected request only once, so the next connection must outlast any stall of a busy machine.
const shortConnectionAge = 500 * time.Millisecond

// A renewalClient sends checks without retries.
type renewalClient struct {
	conn *grpc.ClientConn
	url  string
	tls  *tls.Config
}

// openRenewing starts a node with short-lived connections and edgeSchema.
func openRenewing(t *testing.T, usesTLS bool) renewalClient {
	c, transport, r := Config{MaxConnectionAge: shortConnectionAge}, insecure.NewCredentials(), renewalClient{url: "http://"}
	if usesTLS {
		ca := testcerts.New(t)
		c.TLSCert, c.TLSKey = ca.Issue("localhost", 2)
		r.url, r.tls = "https://", harness.Must(clienttls.Load(clienttls.Files{CA: ca.File})).Config()
		transport = credentials.NewTLS(r.tls)
	}
	s := open(t, c)
	r.url += s.Addr()
	r.conn = dial(t, s, grpc.WithTransportCredentials(transport)).conn
	harness.Must(pb.NewSchemaServiceClient(r.conn).WriteSchema(t.Context(), &pb.WriteSchemaRequest{Schema: edgeSchema}))
	return r
}

// checkOverGRPC returns the local address of the connection that it has used.
func (c renewalClient) checkOverGRPC(ctx context.Context) (string, error) {
	var p peer.Peer
	request := &pb.CheckRequest{Object: &pb.Object{Type: "doc", Id: "a"}, Permission: "view", Subject: &pb.Subject{Type: "user", Id: "ann"}}
	_, err := pb.NewPermissionServiceClient(c.conn).Check(ctx, request, grpc.Peer(&p))
	return fmt.Sprint(p.LocalAddr), err
}

// checkOverHTTP returns a function like checkOverGRPC that has its own connection.
func (c renewalClient) checkOverHTTP(t *testing.T) func(context.Context) (string, error) {
	transport := &http.Transport{TLSClientConfig: c.tls}
	t.Cleanup(transport.CloseIdleConnections)
	return func(ctx context.Context) (local string, err error) {
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { local = i.Conn.LocalAddr().String() }})
		r := harness.Must(http.NewRequestWithContext(ctx, http.MethodPost, c.url+"/pemba.v1."+checkRPC, strings.NewReader(annMay("view"))))
		r.Header.Set("Content-Type", "application/json")
		response, err := transport.RoundTrip(r)
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusOK {
			return "", errors.New(string(body))
		}
		return local, err
	}
}

// checkAcrossRenewals calls check until its connection has changed n times. It returns the latencies of the first
// request on each new connection, and those of all others.
func checkAcrossRenewals(t *testing.T, n int, check func(context.Context) (string, error)) (first, others []time.Duration) {
	ctx := harness.Context(t)
	for previous := ""; len(first) < n; {
		start := time.Now()
		local, err := check(ctx)
		switch {
		case err != nil:
			t.Errorf("after %d renewals: got %v, want an answer", len(first), err)
			return first, others
		case previous != "" && local != previous:
			first = append(first, time.Since(start))
		default:
			others = append(others, time.Since(start))
		}
		previous = local
	}
	return first, others
}

// With -v, this test also reports the latency of a renewal.
func TestRenewal_FailsNoRequest(t *testing.T) {
	t.Parallel()
	renewals := 5
	if testing.Short() {
		renewals = 1
	}
	for _, name := range []string{"gRPC", "gRPC+TLS", "HTTP", "HTTP+TLS"} {
		t.Run(name, func(t *testing.T) {
			const callers = 8
			c := openRenewing(t, strings.HasSuffix(name, "TLS"))
			var first, others [callers][]time.Duration
			var running sync.WaitGroup
			for i := range callers {
				check := c.checkOverGRPC
				if strings.HasPrefix(name, "HTTP") {
					check = c.checkOverHTTP(t)
				}
				running.Go(func() { first[i], others[i] = checkAcrossRenewals(t, renewals, check) })
			}
			running.Wait()
			report := func(kind string, latencies []time.Duration) {
				slices.Sort(latencies)
				if n := len(latencies); n > 0 {
					t.Logf("%d checks %s: p50 %v, p99 %v", n, kind, latencies[n/2], latencies[n*99/100])
				}
			}
			report("across a renewal", slices.Concat(first[:]...))
			report("on an open connection", slices.Concat(others[:]...))
		})
	}
}

func TestRenewal_InterruptsNoStream(t *testing.T) {
	t.Parallel()
	c, ctx := openRenewing(t, true), harness.Context(t)
	tuples := pb.NewTupleServiceClient(c.conn)
	watch, upload := harness.Must(tuples.Watch(ctx, &pb.WatchRequest{})), harness.Must(tuples.Import(ctx))
	replication := harness.Must(internalpb.NewReplicationServiceClient(c.conn).Replicate(ctx))
	harness.Must(watch.Recv())
	harness.NoError(t, replication.Send(&internalpb.ReplicateRequest{Start: &internalpb.ReplicateStart{}}))
	harness.Must(replication.Recv())
	harness.NoError(t, upload.Send(&pb.ImportRequest{Part: &pb.ImportRequest_Start{Start: &pb.ImportStart{ImportId: "renewal"}}}))
	for i, id := range []string{"first", "last"} {
		written := &pb.Tuple{Object: &pb.Object{Type: "doc", Id: id}, Relation: "viewer", Subject: &pb.Subject{Type: "user", Id: "ann"}}
		batch := &pb.ImportBatch{Sequence: uint64(i + 1), Tuples: []*pb.Tuple{written}}
		harness.NoError(t, upload.Send(&pb.ImportRequest{Part: &pb.ImportRequest_Batch{Batch: batch}}))
		checkAcrossRenewals(t, 2, c.checkOverGRPC)
	}
	harness.NoError(t, upload.CloseSend())
	harness.Eventually(t, "the import is complete", func() bool { return harness.Must(upload.Recv()).GetComplete() })
	harness.Eventually(t, "the watch has the last tuple", func() bool { return strings.Contains(harness.Must(watch.Recv()).String(), "last") })
	harness.Eventually(t, "the replica has the last tuple", func() bool { return strings.Contains(harness.Must(replication.Recv()).String(), "last") })
}

// The response is still in the node's send buffer when gRPC closes the connection.
func TestRenewal_DeliversTheLastResponseOverASlowLink(t *testing.T) {
	t.Parallel()
	s := open(t, Config{MaxConnectionAge: shortConnectionAge})
	text := edgeSchema + strings.Repeat("\n// "+strings.Repeat("x", 96), 9000)
	siteOf(t, s).writeSchema("default", text)
	link := harness.Must(faultproxy.Open(faultproxy.Config{Targets: []string{s.Addr()}, Dial: func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if tcp, ok := conn.(*net.TCPConn); ok {
			err = tcp.SetReadBuffer(64 << 10)
		}
		return conn, err
	}}))
	defer link.Close()
	conn := harness.Must(grpc.NewClient(link.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(1<<20), grpc.WithStaticConnWindowSize(1<<20)))
	defer conn.Close()
	// The stream gets its request only after the connection has begun to drain.
	stream := harness.Must(conn.NewStream(harness.Context(t), &grpc.StreamDesc{}, pb.SchemaService_ReadSchema_FullMethodName))
	checkAcrossRenewals(t, 1, renewalClient{conn: conn}.checkOverGRPC)
	link.Throttle(200_000)
	harness.NoError(t, stream.SendMsg(&pb.ReadSchemaRequest{}))
	harness.NoError(t, stream.RecvMsg(&pb.ReadSchemaResponse{}))
}
