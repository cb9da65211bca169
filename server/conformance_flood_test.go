package server

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/iam/credential"
	iampb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// An attacker is a gRPC client that never opens its flow-control window, so it accepts no response.
type attacker struct {
	n     *conformanceNode
	conn  net.Conn
	next  uint32       // the next stream ID
	open  []uint32     // the streams opened since the last reset
	ended atomic.Int64 // the number of streams in open that the server has ended
	// responses counts the responses that have begun. It is incremented after ended.
	responses atomic.Int64
	pong      chan struct{}
}

func (n *conformanceNode) newAttacker() *attacker { return n.newAttackerOn(n.dialAsAttacker()) }

func (n *conformanceNode) newAttackerOn(conn net.Conn) *attacker {
	a := &attacker{n: n, conn: conn, next: 1, pong: make(chan struct{}, 1)}
	const initialWindow = "\x00\x04\x00\x00\x00\x00"
	a.write(append([]byte(http2Preface), frame(frameSettings, 0, []byte(initialWindow))...))
	var reader sync.WaitGroup
	reader.Go(a.read)
	n.t.Cleanup(func() {
		a.conn.Close()
		reader.Wait()
	})
	return a
}

// dialAsAttacker connects from a different loopback address than other clients, if the system has more than
// one.
func (n *conformanceNode) dialAsAttacker() net.Conn { return n.dialFrom(net.IPv4(127, 0, 0, 2)) }

func (n *conformanceNode) dialFrom(address net.IP) net.Conn {
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: address}}).Dial("tcp", n.Addr())
	if err != nil {
		n.t.Skip("no second loopback address: ", err)
	}
	return conn
}

func (a *attacker) write(frames []byte) {
	if _, err := a.conn.Write(frames); err != nil {
		a.n.t.Fatal(err)
	}
}

func (a *attacker) read() {
	for from, head := bufio.NewReader(a.conn), make([]byte, 9); ; {
		if _, err := io.ReadFull(from, head); err != nil {
			return
		}
		_, _ = from.Discard(int(head[0])<<16 | int(head[1])<<8 | int(head[2])) // the next read fails, too
		switch kind, flags := head[3], head[4]; {
		case kind == frameHeaders && flags&flagEndStream != 0:
			a.ended.Add(1)
			a.responses.Add(1)
		case kind == frameHeaders:
			a.responses.Add(1)
		case kind == framePing && flags&flagAck != 0:
			a.pong <- struct{}{}
		}
	}
}

func onStream(id uint32, frame []byte) []byte {
	binary.BigEndian.PutUint32(frame[5:], id)
	return frame
}

// An attack is what an attacker sends after the headers of a call.
type attack struct {
	data       []byte
	isComplete bool
}

func message(flags byte, size int, data []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{flags}, uint32(size)), data...)
}

func completeAttack(t testing.TB, request proto.Message, compress bool) attack {
	data, err := proto.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	if !compress {
		return attack{message(0, len(data), data), true}
	}
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	_, _ = z.Write(data) // into memory
	_ = z.Close()
	return attack{message(1, compressed.Len(), compressed.Bytes()), true}
}

// flood makes calls, and returns when the server has either ended each call or counted it against a limit.
func (a *attacker) flood(method, token string, calls int, how attack) {
	a.n.t.Helper()
	a.begin(method, token, calls, how)
	a.n.awaitCounted(method, a)
}

// unreadCheck is a check in the tenant "shop" whose request is complete, so other calls cannot preempt it.
func unreadCheck(t *testing.T) attack {
	return completeAttack(t, &pb.CheckRequest{Tenant: "shop", Object: query.GetObject(), Permission: "viewer", Subject: query.GetSubject()}, false)
}

// holdShare makes checks, one after the other, until the caller's share of requests is used up.
func (a *attacker) holdShare(token string) {
	for ended := a.ended.Load(); a.ended.Load() == ended; {
		responded := a.responses.Load()
		a.begin(pb.PermissionService_Check_FullMethodName[1:], token, 1, unreadCheck(a.n.t))
		a.n.eventually("the check is answered", func() bool { return a.responses.Load() > responded })
	}
}

// begin makes calls, and does not wait for the server.
func (a *attacker) begin(method, token string, calls int, how attack) {
	var frames []byte
	for range calls {
		frames = append(frames, onStream(a.next, headersFrame("/"+method, token, [2]string{"grpc-encoding", "gzip"}))...)
		if how.isComplete {
			frames = append(frames, onStream(a.next, frame(frameData, flagEndStream, how.data))...)
		} else if how.data != nil {
			frames = append(frames, onStream(a.next, frame(frameData, 0, how.data))...)
		}
		a.open, a.next = append(a.open, a.next), a.next+2
	}
	a.write(frames)
}

// reset cancels all calls, and returns when the server has released all that they held.
func (a *attacker) reset() {
	a.n.t.Helper()
	var frames []byte
	for _, id := range a.open {
		frames = append(frames, onStream(id, frame(frameReset, 0, []byte{0, 0, 0, 8}))...)
	}
	a.write(append(frames, frame(framePing, 0, make([]byte, 8))...))
	<-a.pong
	a.open = nil
	a.ended.Store(0)
	a.n.awaitIdle()
}

func (n *conformanceNode) awaitIdle() {
	n.t.Helper()
	n.eventually("nothing is held", func() bool {
		for _, u := range n.guard.Usage() {
			if u.Used != 0 && u.Limit != "connections" {
				return false
			}
		}
		return true
	})
}

// expectService fails if one caller has more than its share, or if others are not served.
func (n *conformanceNode) expectService(during string) {
	n.t.Helper()
	for _, u := range n.guard.Usage() {
		if u.Limit != "connections" && u.Used > max(u.Max*3/4, 1) {
			n.t.Fatalf("%s: one caller holds %+v", during, u)
		}
	}
	for _, m := range []string{pb.TupleService_Write_FullMethodName, pb.PermissionService_Check_FullMethodName, pb.PermissionService_Expand_FullMethodName} {
		if reason, text := n.callForTenant("bank", n.keys.of["other"], m); reason != "answered" {
			n.t.Fatalf("%s: %s of another tenant: %s", during, m, text)
		}
	}
	if _, err := healthpb.NewHealthClient(n.conn).Check(n.t.Context(), &healthpb.HealthCheckRequest{}); err != nil {
		n.t.Fatalf("%s: health: %v", during, err)
	}
}

// iamToken initializes the IAM and returns a token of its owner.
func (n *conformanceNode) iamToken() string {
	private, public, err := credential.GenerateKey(2048)
	if err != nil {
		n.t.Fatal(err)
	}
	owner, err := iampb.NewSetupServiceClient(n.conn).Initialize(n.as(n.keys.of["other"]), &iampb.InitializeRequest{PublicKey: public})
	if err != nil {
		n.t.Fatal(err)
	}
	key := credential.KeyFile{ID: owner.GetKeyId(), ServiceAccountID: owner.GetServiceAccountId(), PrivateKey: private}
	jwt, err := key.Assertion(time.Now(), credential.VendorAudience)
	if err != nil {
		n.t.Fatal(err)
	}
	token, err := newToken(n.t.Context(), n.t, n.conn, jwt)
	if err != nil {
		n.t.Fatal(err)
	}
	return token
}

func TestConformance_Floods(t *testing.T) {
	if testing.Short() {
		t.Skip("floods every method in eight ways")
	}
	const calls = 16
	n := openConformance(t, func(c *guard.Config) {
		c.MaxRequests, c.MaxReads, c.MaxStreams, c.MaxBytes, c.MaxStall = calls, 8, 8, 1<<20, time.Hour
		c.MaxQueryBytes, c.MaxResponseBytes = c.MaxBytes, c.MaxBytes
	})
	n.createTenant("bank")
	tokens := map[guard.Auth]string{guard.AuthKey: n.keys.of["admin"], guard.AuthProbe: n.keys.of["admin"], guard.AuthByAdapter: n.iamToken()}
	bomb := completeAttack(t, wrapperspb.String(strings.Repeat("x", 100<<10)), true)
	a := n.newAttacker()
	for _, m := range n.guard.Methods() {
		for _, token := range []string{"", tokens[m.Auth]} {
			during := fmt.Sprintf("%s, with credentials: %v", m.Name, token != "")
			if m.IsRoute {
				method, path, _ := routeOf(n.t, m, "shop")
				n.floodRoute(during, method+" "+path, token, calls)
				continue
			}
			if m.Tenant != "" && token != "" {
				n.createTenant("shop")
			}
			for name, how := range map[string]attack{
				"no request": {}, "incomplete request": {data: message(0, 100<<10, []byte("begin"))},
				"compressed request": bomb, "unread response": completeAttack(t, requestFor(t, m, "shop"), false),
			} {
				n.awaitIdle()
				a.flood(m.Name, token, calls, how)
				if int(a.ended.Load()) < calls { // otherwise, it holds nothing
					n.expectService(during + ", " + name)
				}
				a.reset()
			}
		}
	}
	for _, token := range []string{"", n.keys.of["admin"], tokens[guard.AuthByAdapter]} {
		n.floodRoute("JSON", "POST "+pb.TupleService_Write_FullMethodName, token, calls)
		n.floodRoute("REST", "POST /iam/v1/serviceAccounts", token, calls)
	}
	metrics := n.metrics(t)
	for _, budget := range []string{"requests", "reads", "streams", "write_bytes"} {
		if metrics[fmt.Sprintf(`pemba_limit_rejections_total{limit=%q,reason="OVERLOADED"}`, budget)] == 0 {
			t.Errorf("no metric for %s", budget)
		}
	}
}

// floodRoute announces bodies and does not send them.
func (n *conformanceNode) floodRoute(during, route, token string, calls int) {
	n.t.Helper()
	var conns []net.Conn
	for range calls {
		conn := n.dialAsAttacker()
		conns = append(conns, conn)
		fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\nContent-Length: 100000\r\nExpect: 100-continue\r\n\r\n", route, token)
		if _, err := conn.Read(make([]byte, 1)); err != nil { // a response, or the request for the body
			n.t.Fatal(during, err)
		}
	}
	n.expectService(during)
	for _, conn := range conns {
		conn.Close()
	}
	n.awaitIdle()
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc + stats.StackInuse)
}

// Each of these floods would hold 200 MB or more.
func TestConformance_FloodsHoldLittleMemory(t *testing.T) {
	n := openConformance(t, func(c *guard.Config) { *c = c.WithMemory(256 << 20) })
	n.createTenant("bank")
	n.createTenant("shop")
	key := n.keys.of["admin"]
	schema := &pb.WriteSchemaRequest{Tenant: "shop", Schema: "definition user {}\n" + strings.Repeat("// padding\n", 20_000)}
	if _, err := pb.NewSchemaServiceClient(n.conn).WriteSchema(n.as(key), schema); err != nil {
		t.Fatal(err)
	}
	types := strings.Fields(strings.Repeat(strings.Repeat("x", 60)+" ", 4000))
	replica := &internalpb.ReplicateRequest{Start: &internalpb.ReplicateStart{Tenant: "shop", ObjectTypes: types}}
	for _, c := range []struct {
		method, token string
		how           attack
	}{
		{"grpc.health.v1.Health/Watch", "", completeAttack(t, wrapperspb.String(strings.Repeat("x", 260_000)), true)},
		{"pemba.internalapi.v1.ReplicationService/Replicate", key, attack{data: completeAttack(t, replica, true).data}},
		{"pemba.v1.SchemaService/ReadSchema", key, completeAttack(t, &pb.ReadSchemaRequest{Tenant: "shop"}, false)},
	} {
		a, before := n.newAttacker(), liveHeap()
		a.flood(c.method, c.token, 1000, c.how)
		n.expectService(c.method)
		// Calls that have waited for a turn may still be running. Their garbage would count as live.
		var grown int64
		for charged := time.Duration(-1); charged != n.guard.Scheduler.Load().Charged; {
			charged = n.guard.Scheduler.Load().Charged
			grown = liveHeap() - before
		}
		if grown > 64<<20 {
			t.Errorf("%s holds %d MiB", c.method, grown>>20)
		}
		a.conn.Close() // without resets
		n.awaitIdle()
	}
}

func TestConformance_KeysOfATenantShareItsPart(t *testing.T) {
	const limit = 64
	n := openConformance(t, func(c *guard.Config) { c.MaxRequests, c.MaxStall = limit, time.Hour })
	n.createTenant("bank")
	n.createTenant("shop")
	n.awaitIdle()
	a := n.newAttacker()
	for _, key := range shopKeys {
		a.holdShare(n.keys.of[key])
	}
	n.expectService("four keys of one tenant")
	if _, text := n.callForTenant("shop", n.keys.of[shopKeys[0]], pb.PermissionService_Check_FullMethodName); !strings.Contains(text, "tenant shop") {
		t.Errorf("got %q, want a refusal that names the tenant", text)
	}
	a.reset()
}

// A key that floods its own tenant must not lock out the other keys, which may have to revoke it.
func TestConformance_AKeyLeavesCapacityForOtherKeysOfItsTenant(t *testing.T) {
	const limit = 64
	n := openConformance(t, func(c *guard.Config) { c.MaxRequests, c.MaxStall = limit, time.Hour })
	n.createTenant("shop")
	a := n.newAttacker()
	a.holdShare(n.keys.of[shopKeys[0]])
	if reason, text := n.callForTenant("shop", n.keys.of[shopKeys[1]], pb.TupleService_Write_FullMethodName); reason != "answered" {
		t.Errorf("a write with another key: got %s, want success", text)
	}
	a.reset()
}

func TestConformance_RejectionsNameTheBudgetAndTheOwner(t *testing.T) {
	const limit = 16
	n := openConformance(t, func(c *guard.Config) { c.MaxRequests, c.MaxStall = limit, time.Hour })
	n.createTenant("shop")
	a := n.newAttacker()
	n.awaitIdle()
	a.holdShare(n.keys.of["admin"])
	for _, m := range n.methods() {
		if m.Auth != guard.AuthKey || strings.Contains(m.Name, "trial") {
			continue
		}
		if text, _ := n.call(m, "admin", "shop"); !strings.Contains(text, "key admin holds") || !strings.Contains(text, "budget requests") {
			t.Errorf("%s, as a route: %v: got %q, want the budget and the owner", m.Name, m.IsRoute, text)
		}
	}
	a.reset()
}

// A context of many small values takes far more memory than its encoded size, so it is charged more.
func TestConformance_DenseRequestsCountAsMore(t *testing.T) {
	n := openConformance(t, func(c *guard.Config) { c.MaxQueryBytes = 1 << 20 })
	n.createTenant("shop")
	key := n.keys.of["admin"]
	// These streams announce most of the caller's share, and leave 68 KiB. After their first message, they
	// cannot be preempted.
	a := n.newAttacker()
	a.flood(pb.PermissionService_StreamCheck_FullMethodName[1:], key, 2, attack{data: append(message(0, 0, nil), message(0, 350<<10, []byte("begin"))...)})
	n.eventually("the bytes are counted", func() bool { return n.used("query_bytes") == 700<<10 })
	for context, wantsRejection := range map[string]bool{
		`{"a":"` + strings.Repeat("x", 30_000) + `"}`:     false,
		`{"a":[{}` + strings.Repeat(",{}", 10_000) + `]}`: true,
	} {
		request := &pb.CheckRequest{Tenant: "shop", Object: query.GetObject(), Permission: "viewer", Subject: query.GetSubject(), ContextJson: context}
		_, err := n.send(key, pb.PermissionService_Check_FullMethodName, request)
		if (err != nil) != wantsRejection || (err != nil && !strings.HasSuffix(infoOf(err).GetMetadata()["budget"], "_bytes")) {
			t.Errorf("a context that begins with %.10s: got %v, want OVERLOADED: %v", context, err, wantsRejection)
		}
	}
	a.reset()
}

// These contexts have 600 KB, and would take 50 MB once they are decoded.
func TestConformance_ARequestWithTooManyValuesIsNotDecoded(t *testing.T) {
	n := openConformance(t, func(c *guard.Config) { c.MaxQueryBytes = 4 << 20 })
	n.createTenant("shop")
	nested := strings.Repeat(`{"":`, 25) + "0" + strings.Repeat("}", 25)
	batch := &pb.BatchCheckRequest{Tenant: "shop"}
	for i := range 10 {
		context := fmt.Sprintf(`{"a":[%s%d]}`, strings.Repeat(nested+",", 480), i)
		item := &pb.BatchCheckItem{Object: query.GetObject(), Permission: "viewer", Subject: query.GetSubject(), ContextJson: context}
		batch.Items = append(batch.Items, item)
	}
	for method, request := range map[string]proto.Message{
		pb.PermissionService_BatchCheck_FullMethodName:  batch,
		pb.PermissionService_StreamCheck_FullMethodName: &pb.StreamCheckRequest{Request: &pb.StreamCheckRequest_Batch{Batch: batch}},
	} {
		if _, err := n.send(n.keys.of["admin"], method, request); infoOf(err).GetMetadata()["limit_name"] != "item_count" ||
			!strings.Contains(err.Error(), "--memory-limit") {
			t.Errorf("%s: got %v, want REQUEST_TOO_LARGE and the flag", method, err)
		}
	}
	n.awaitIdle()
}

// An empty item takes two bytes, but its error takes 700 while the response waits for the client.
func TestConformance_UnreadStreamResponsesAreCharged(t *testing.T) {
	const items, batches = 1000, 4
	n := openConformance(t, func(c *guard.Config) { c.MaxStall = time.Hour })
	n.createTenant("shop")
	batch := &pb.BatchCheckRequest{Tenant: "shop", Items: slices.Repeat([]*pb.BatchCheckItem{{}}, items)}
	one := completeAttack(t, &pb.StreamCheckRequest{Request: &pb.StreamCheckRequest_Batch{Batch: batch}}, false).data
	a := n.newAttacker()
	a.flood(pb.PermissionService_StreamCheck_FullMethodName[1:], n.keys.of["admin"], 1, attack{data: bytes.Repeat(one, batches)})
	// gRPC queues the first response, and the later ones wait.
	n.eventually("an answer that waits is counted", func() bool { return n.used("response_bytes") > 0 && n.used("query_bytes") >= 64*items })
	a.reset()
}
