//go:build unix

package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime"
	"runtime/metrics"
	"strings"
	"syscall"
	"testing"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/api/guard"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
)

// These are the bounds that every method must keep.
const (
	// A request may use timeFactor times the CPU time that it is charged for, plus timeAllowance. The
	// uncharged time goes to the garbage collector, the transport, the log of a write, and the test's own
	// client.
	timeFactor    = 4
	timeAllowance = 20 * time.Millisecond
	// Timers in the node and the test use at most 1/idleDivisor of the elapsed time.
	idleDivisor = 10
	// maxTimeAfterCancel limits the CPU time that a request uses after it is canceled. It depends on the
	// CPU's speed, so ordinary test runs use maxTimeAfterCancelOnAnyMachine instead.
	maxTimeAfterCancel             = 100 * time.Millisecond
	maxTimeAfterCancelOnAnyMachine = time.Second
	// A request may hold heapFactor times the bytes that are charged for it, plus heapAllowance. The allowance is
	// for a schema that is being compiled, or for the state of a walk. Only work with a slot holds that much.
	heapFactor    = 32
	heapAllowance = 32 << 20
	// maxHeapAfterDeletion limits the growth of the heap when all tenants of the test have been deleted.
	maxHeapAfterDeletion = 16 << 20
)

// workRows returns the names of the inputs of each method. See testdata/work.txt.
func workRows(t *testing.T) map[string][]string {
	rows := map[string][]string{}
	for line := range strings.Lines(string(harness.Must(os.ReadFile("testdata/work.txt")))) {
		if method, inputs, ok := strings.Cut(line, ": "); ok && !strings.HasPrefix(line, "#") {
			rows[method] = strings.Fields(inputs)
		}
	}
	if len(rows) == 0 {
		t.Fatal("testdata/work.txt has no rows")
	}
	return rows
}

func TestConformance_EveryMethodHasInputsForItsWork(t *testing.T) {
	rows := workRows(t)
	for _, m := range openConformance(t, defaultLimits).guard.Methods() {
		if len(rows[m.Name]) == 0 {
			t.Errorf("testdata/work.txt needs a row with inputs that make this method expensive:\n%s: inflated", m.Name)
		}
		delete(rows, m.Name)
	}
	for name := range rows {
		t.Errorf("testdata/work.txt has a row for %s, which is not registered", name)
	}
}

func TestConformance_WorkIsChargedAndEnds(t *testing.T) {
	if testing.Short() {
		t.Skip("sends expensive requests to every method")
	}
	openWorkNode(t).measureAll(1, cancellation{at: 25 * time.Millisecond, maxTimeAfter: maxTimeAfterCancelOnAnyMachine})
}

// The large form has requests of up to 16 MiB, and cancels them at several points.
func TestSim_WorkIsChargedAndEnds(t *testing.T) {
	if _, duration := harness.Simulation(t); duration == 0 {
		t.Skip(`runs in "make sim"`)
	}
	for _, c := range []struct {
		bulk     int
		cancelAt time.Duration
	}{{1, 25 * time.Millisecond}, {1, 100 * time.Millisecond}, {12, 10 * time.Millisecond}, {12, 300 * time.Millisecond}} {
		t.Run(fmt.Sprintf("bulk=%d,cancel=%v", c.bulk, c.cancelAt), func(t *testing.T) {
			openWorkNode(t).measureAll(c.bulk, cancellation{c.cancelAt, maxTimeAfterCancel})
		})
	}
}

// A workNode is a node with tenants whose queries are expensive.
type workNode struct {
	*conformanceNode
	tokens map[guard.Auth]string
	// names replaces the placeholders in inputs, and tenants lists the tenants that the test creates.
	names   *strings.Replacer
	tenants []string
	// unique counts the requests, so that each can create other tuples.
	unique int
	// emptyHeap is the live heap before the tenants were created.
	emptyHeap int64
	// idleHeap is the live heap at an earlier time at which no request was open.
	idleHeap int64
}

func openWorkNode(t *testing.T) *workNode {
	n := &workNode{conformanceNode: openConformance(t, defaultLimits), tenants: []string{"shop", "wide", "scratch"}}
	admin := n.keys.of["admin"]
	n.tokens = map[guard.Auth]string{guard.AuthKey: admin, guard.AuthByAdapter: n.iamToken()}
	n.emptyHeap = liveHeap()
	for _, name := range n.tenants {
		n.createTenant(name)
	}
	for range 2 {
		store := harness.Must(fga.NewOpenFGAServiceClient(n.conn).CreateStore(n.as(admin), &fga.CreateStoreRequest{Name: "work"}))
		n.tenants = append(n.tenants, store.GetId())
	}
	n.names = strings.NewReplacer("TENANT", "shop", "STORE", n.tenants[3], "MODELS", n.tenants[4], "IAMTOKEN", n.tokens[guard.AuthByAdapter])
	for _, step := range [][2]string{
		{"pemba.v1.SchemaService/WriteSchema", `{"tenant":"shop","schema":` + quoted(workSchema) + `}`},
		{"pemba.v1.SchemaService/WriteSchema", `{"tenant":"wide","schema":` + quoted(shapeSchema(2000)) + `}`},
		{"pemba.v1.SchemaService/DescribeSchema", `{"tenant":"wide"}`},
		{"pemba.v1.TupleService/Write", workTuples(200)},
		{"openfga.v1.OpenFGAService/WriteAuthorizationModel", fgaModel},
		{"openfga.v1.OpenFGAService/Write",
			`{"store_id":"STORE","writes":{"tuple_keys":[{"user":"user:ann","relation":"viewer","object":"doc:a","condition":{"name":"slow"}}]}}`},
	} {
		if _, err := n.send(admin, "/"+step[0], n.parse(step[0], step[1])); err != nil {
			t.Fatalf("%s: %v", step[0], err)
		}
	}
	runtime.GC()
	n.idleHeap = lastLiveHeap()
	return n
}

// parse returns the request of a method for an input.
func (n *workNode) parse(method, input string) proto.Message {
	request := plausibleRequest(n.t, method, "")
	if err := protojson.Unmarshal([]byte(n.fill(input)), request); err != nil {
		n.t.Fatalf("an input of %s: %v", method, err)
	}
	return request
}

func (n *workNode) fill(input string) string {
	n.unique++
	return strings.ReplaceAll(n.names.Replace(input), "UNIQUE", fmt.Sprint("u", n.unique, "-"))
}

// A cancellation specifies after how much CPU time a request is canceled, and how much CPU time it may use
// afterward.
type cancellation struct{ at, maxTimeAfter time.Duration }

// measureAll checks the bounds for each input of each method.
func (n *workNode) measureAll(bulk int, c cancellation) {
	rows, inputs := workRows(n.t), workInputs(bulk)
	for _, m := range n.methods() {
		for _, name := range rows[m.Name] {
			if name == "inflated" {
				n.measure(m, name, c, func() workRequest { return n.inflated(m, 20*bulk) })
				continue
			}
			if len(inputs[name]) == 0 {
				n.t.Errorf("%s: there is no input %q", m.Name, name)
			}
			for i, input := range inputs[name] {
				n.measure(m, fmt.Sprint(name, i), c, func() workRequest { return n.multiplying(m, input) })
			}
		}
	}
	for _, name := range append(n.tenants, "restored") {
		_, _ = pb.NewTenantServiceClient(n.conn).DeleteTenant(n.as(n.keys.of["admin"]), &pb.DeleteTenantRequest{Name: name}) // it may be gone
	}
	n.awaitIdle()
	var grown int64
	isFreed := func() bool {
		grown = liveHeap() - n.emptyHeap
		return grown <= int64(bulk)*maxHeapAfterDeletion
	}
	if !allocations.IsCollected(isFreed) {
		n.t.Errorf("after the deletion of the tenants, the heap has grown by %d MiB, want at most %d", grown>>20, bulk*maxHeapAfterDeletion>>20)
	}
	n.t.Logf("after the deletion of the tenants, the heap has grown by %d KiB", grown>>10)
}

// A workRequest is an encoded request, ready to be sent.
type workRequest struct {
	body []byte
	// tenant is the value of the header for the tenant.
	tenant string
	// httpMethod and path are set for a route.
	httpMethod, path string
	// isValid is true if the request must be accepted, because a rejected request would prove nothing.
	isValid bool
}

// inflated returns a request of a method in which every field is large. Most methods reject it.
func (n *workNode) inflated(m guard.Method, elements int) workRequest {
	r := workRequest{tenant: "scratch"}
	if m.IsRoute && m.Route == "" {
		r.httpMethod, r.path, _ = routeOf(n.t, m, r.tenant)
		r.body = []byte(`{"a":` + array(elements, `"`+longName+`"`) + `}`)
		return r
	}
	request := requestFor(n.t, m, r.tenant)
	inflate(request.ProtoReflect(), elements, 4)
	return n.encode(m, r, request)
}

// multiplying returns the request for an input of workInputs.
func (n *workNode) multiplying(m guard.Method, input string) workRequest {
	r := workRequest{tenant: "shop", isValid: true}
	if m.IsRoute && m.Route == "" {
		r.httpMethod, r.path, _ = routeOf(n.t, m, r.tenant)
		r.body = []byte(input)
		return r
	}
	if strings.Contains(input, "STORE") {
		r.tenant = n.names.Replace("STORE")
	} else if strings.Contains(input, "MODELS") {
		r.tenant = n.names.Replace("MODELS")
	}
	return n.encode(m, r, n.parse(m.Name, input))
}

func (n *workNode) encode(m guard.Method, r workRequest, request proto.Message) workRequest {
	if m.IsRoute {
		r.httpMethod, r.path, _ = routeOf(n.t, m, r.tenant)
		// An inflated request may have values that JSON cannot express. It is then sent without a body.
		r.body, _ = protojson.Marshal(request)
	} else {
		r.body = harness.Must(proto.Marshal(request))
	}
	return r
}

// exchange sends a request and reads its responses. Of a long stream, it reads only the first.
func (n *workNode) exchange(ctx context.Context, m guard.Method, r workRequest) error {
	if m.IsRoute {
		request := harness.Must(http.NewRequestWithContext(ctx, r.httpMethod, "http://"+n.Addr()+r.path, strings.NewReader(string(r.body))))
		request.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + n.tokens[m.Auth]}}
		if m.Tenant == guard.CallerTenant {
			request.Header.Set(guard.TenantHeader, r.tenant)
		}
		request.Close = true
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode >= http.StatusBadRequest {
			text, _ := io.ReadAll(response.Body) // a partial body is good enough
			return errors.New(string(text))
		}
		if m.Kind != guard.KindLongStream {
			_, err = io.Copy(io.Discard, response.Body)
		}
		return err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, guard.TenantHeader, r.tenant, "authorization", "Bearer "+n.tokens[m.Auth])
	stream, err := n.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/"+m.Name, grpc.MaxCallRecvMsgSize(1<<30))
	if err != nil {
		return err
	}
	request := &emptypb.Empty{}
	request.ProtoReflect().SetUnknown(r.body)
	_ = stream.SendMsg(request) // RecvMsg returns the error
	_ = stream.CloseSend()
	for err = stream.RecvMsg(&emptypb.Empty{}); err == nil && m.Kind != guard.KindLongStream; {
		err = stream.RecvMsg(&emptypb.Empty{})
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// A workCost is what one request has cost.
type workCost struct {
	used, charged, afterCancel time.Duration
	// idle is the part of used that timers may have consumed while the request waited for the disk or a CPU.
	idle time.Duration
	// heap is the growth of the live heap at the time of the cancellation, and chargedBytes is what the guard
	// counted at that time. Both are zero if the request has ended by itself.
	heap, chargedBytes int64
	err                error
}

func (c workCost) isWithinBounds(maxAfterCancel time.Duration) bool {
	return c.used <= timeFactor*c.charged+timeAllowance+c.idle && c.afterCancel <= maxAfterCancel+c.idle && c.heap <= heapFactor*c.chargedBytes+heapAllowance
}

// measure fails if a request exceeds the bounds. It measures the whole process, including background work.
// Noise can only add to the cost, so measure retries the request until one attempt stays within the bounds.
func (n *workNode) measure(m guard.Method, input string, c cancellation, request func() workRequest) {
	const minAttempts = 4
	var cost workCost
	deadline := time.Now().Add(time.Minute)
	for attempt := 0; attempt < minAttempts || (time.Now().Before(deadline) && !n.t.Failed()); attempt++ {
		r := request()
		cost = n.costOf(m, r, c.at)
		if cost.err != nil && r.isValid {
			n.t.Errorf("%s refuses the input %s: %.300s", routeOrName(m), input, cost.err.Error())
		}
		if cost.isWithinBounds(c.maxTimeAfter) {
			if r.isValid || attempt > 0 {
				n.t.Logf("%s, %s, attempt %d: %+v", routeOrName(m), input, attempt+1, cost)
			}
			return
		}
		// Earlier requests may have stored data.
		runtime.GC()
		n.idleHeap = lastLiveHeap()
	}
	n.t.Errorf("%s with the input %s: got %+v, want at most %d times the charged time, %v after the cancellation, and %d times the charged bytes",
		routeOrName(m), input, cost, timeFactor, c.maxTimeAfter, heapFactor)
}

func (n *workNode) costOf(m guard.Method, r workRequest, cancelAt time.Duration) (cost workCost) {
	scheduler := n.guard.Scheduler
	ctx, cancel := context.WithCancel(n.t.Context())
	defer cancel()
	charged, begun := scheduler.Load().Charged, cpuTime()
	sent := time.Now()
	ended := make(chan error, 1)
	go func() { ended <- n.exchange(ctx, m, r) }()
	isRunning := true
	for isRunning && cpuTime()-begun < cancelAt {
		select {
		case cost.err = <-ended:
			isRunning = false
		case <-time.After(2 * time.Millisecond):
		}
	}
	cost.used = cpuTime() - begun
	if isRunning {
		cost.chargedBytes = int64(n.used("query_bytes") + n.used("write_bytes") + n.used("response_bytes"))
		runtime.GC()
		cost.chargedBytes = max(cost.chargedBytes, int64(n.used("query_bytes")+n.used("write_bytes")+n.used("response_bytes")))
		cost.heap = lastLiveHeap() - n.idleHeap
	}
	canceled := cpuTime()
	cancel()
	if isRunning {
		<-ended //nolint:errcheck // a cancelled call may end with any error
	}
	// Polling more often would add to the CPU time.
	for timeout := time.Now().Add(time.Minute); n.used("requests") > 0 || scheduler.Load().Running > 0; <-time.After(2 * time.Millisecond) {
		if time.Now().After(timeout) {
			n.t.Fatalf("%s does not end: %+v", routeOrName(m), scheduler.Load())
		}
	}
	cost.afterCancel = cpuTime() - canceled
	cost.used += cost.afterCancel
	cost.idle = time.Since(sent) / idleDivisor
	cost.charged = scheduler.Load().Charged - charged
	return cost
}

// cpuTime returns the CPU time that this process has used.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// lastLiveHeap returns the bytes that the last garbage collection has found in use.
func lastLiveHeap() int64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return int64(sample[0].Value.Uint64())
}
