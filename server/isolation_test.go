//go:build unix

package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/test/harness"
)

// A neighbor is the load of the tenant "shop". Each of its connections keeps the same request in flight
// several times.
type neighbor struct {
	method, input string
	inFlight      int
	// keys names the key of each connection.
	keys []string
}

const (
	checkMethod  = "pemba.v1.PermissionService/Check"
	batchMethod  = "pemba.v1.PermissionService/BatchCheck"
	writeMethod  = "pemba.v1.TupleService/Write"
	listMethod   = "pemba.v1.PermissionService/ListObjects"
	cheapItem    = `"object":{"type":"doc","id":"b"},"permission":"viewer","subject":{"type":"user","id":"ann"}`
	touchViewers = `{"operation":"OPERATION_TOUCH","tuple":{"object":{"type":"doc","id":"w#"},"relation":"viewer","subject":{"type":"user","id":"bob"}}}`
)

// sharedKeys gives four connections the key that the victim uses, too.
var sharedKeys = []string{"other", "other", "other", "other"}

// TestSim_Isolation measures the p99 latency of a tenant's checks, writes and lists. It compares running next
// to an attacker with running next to an honest tenant at full load. It measures wall time, so it needs an
// idle machine.
func TestSim_Isolation(t *testing.T) {
	if _, duration := harness.Simulation(t); duration == 0 {
		t.Skip(`runs in "make sim"`)
	}

	const maxRatio = 3
	n := openWorkNode(t)
	n.createTenant("bank")
	if _, err := n.send(n.keys.of["other"], "/"+writeMethod, n.parse(writeMethod, `{"tenant":"bank","updates":`+array(2000, touchViewers)+`}`)); err != nil {
		t.Fatal(err)
	}

	// The honest tenant saturates the node with checks and small writes.
	honest := []neighbor{
		{checkMethod, `{"tenant":"shop",` + cheapItem + `}`, 64, shopKeys},
		{writeMethod, `{"tenant":"shop","updates":` + array(5, touchViewers) + `}`, 16, shopKeys[:1]},
	}

	inputs := workInputs(1)
	mediumCheck := `{"tenant":"shop",` + cheapItem + `,"contextJson":` + quoted(`{"a":`+array(5000, "{}")+`}`) + `}`
	n.crowd()
	// Each search reads all 32 tuple sets of an object, and a rejected replacement finds 10,000 tuples.
	absent := `{"tuplesAbsent":{"type":"crowded","id":"a","subject":{"type":"user","id":"u#"}}}`
	touch := `{"operation":"OPERATION_TOUCH","tuple":{"object":{"type":"crowded","id":"b"},"relation":"r0","subject":{"type":"user","id":"ann"}}}`
	replace := `{"operation":"OPERATION_REPLACE","tuple":{"object":{"type":"crowded","id":"full"},"relation":"r0","subject":{"type":"user","id":"ann"}}}`
	guarded := `{"tenant":"scratch","updates":[` + touch + `],"preconditions":` + array(100, absent) + `}`

	attackers := map[string]neighbor{
		"writes with many preconditions":        {writeMethod, guarded, 64, sharedKeys},
		"replacements that are refused":         {writeMethod, `{"tenant":"scratch","updates":[` + replace + `]}`, 64, sharedKeys},
		"batches that share contexts":           {batchMethod, inputs["batch"][0], 10, shopKeys},
		"batches with large contexts":           {batchMethod, inputs["batch"][2], 4, shopKeys},
		"checks just below a slot":              {checkMethod, mediumCheck, 250, shopKeys},
		"the same through a key for all":        {checkMethod, mediumCheck, 250, sharedKeys},
		"schemas with partials":                 {"pemba.v1.SchemaService/ValidateSchema", inputs["draft"][0], 10, shopKeys},
		"caveats that are slow to compile":      {"pemba.v1.SchemaService/ValidateSchema", inputs["draft"][2], 10, shopKeys},
		"lists that evaluate expensive caveats": {listMethod, inputs["objects"][0], 10, shopKeys},
		"large writes":                          {writeMethod, `{"tenant":"shop","updates":` + array(3000, touchViewers) + `}`, 16, shopKeys},
		"reviews":                               {"pemba.v1.ReviewService/Review", inputs["review"][0], 10, shopKeys},
		"previews of an offboarding":            {"pemba.v1.ReviewService/PreviewOffboarding", inputs["offboarding"][0], 10, shopKeys},
	}

	if _, err := n.send(n.keys.of["other"], "/"+writeMethod, n.parse(writeMethod, guarded)); err != nil {
		t.Fatalf("a write with preconditions: got %v, want success", err)
	}
	_, err := n.send(n.keys.of["other"], "/"+writeMethod, n.parse(writeMethod, attackers["replacements that are refused"].input))
	if infoOf(err).GetReason() != "LIMIT_EXCEEDED" {
		t.Fatalf("a replacement: got %v, want LIMIT_EXCEEDED", err)
	}

	before := n.latenciesBeside(honest...)
	t.Logf("beside an honest tenant: %v", before)
	for _, name := range slices.Sorted(maps.Keys(attackers)) {
		for method, p99 := range n.latenciesBeside(attackers[name]) {
			ratio := float64(p99) / float64(before[method])
			t.Logf("%-37s %-38s p99 %8v, ratio %.2f", name, method, p99.Round(10*time.Microsecond), ratio)
			if ratio > maxRatio {
				t.Errorf("beside %s, the p99 of %s is %.1f times that beside an honest tenant, want at most %d", name, method, ratio, maxRatio)
			}
		}
	}
}

// crowd gives the tenant "scratch" the data that makes preconditions and replacements expensive.
func (n *workNode) crowd() {
	const touch = `{"operation":"OPERATION_TOUCH","tuple":{"object":{"type":"crowded","id":"%s"},"relation":"r%d","subject":{"type":"user","id":"%s#"}}}`
	send := func(method, input string) {
		if _, err := n.send(n.keys.of["admin"], "/"+method, n.parse(method, input)); err != nil {
			n.t.Fatal(err)
		}
	}
	schema := "definition user {}\ndefinition crowded {\n" + joined(32, "\n", "relation r#: user") + "\n}"
	send("pemba.v1.SchemaService/WriteSchema", `{"tenant":"scratch","schema":`+quoted(schema)+`}`)
	for relation := range 32 {
		send(writeMethod, `{"tenant":"scratch","updates":`+array(32, fmt.Sprintf(touch, "a", relation, "x"))+`}`)
		send(writeMethod, `{"tenant":"scratch","updates":`+array(100, strings.Replace(fmt.Sprintf(touch, "c", relation, "u"), `"c"`, `"c#"`, 1))+`}`)
	}
	for _, prefix := range []string{"x", "y"} {
		send(writeMethod, `{"tenant":"scratch","updates":`+array(6000, fmt.Sprintf(touch, "full", 0, prefix))+`}`)
	}
}

// latenciesBeside returns the p99 of each method of the tenant "bank" while the neighbors run.
func (n *workNode) latenciesBeside(neighbors ...neighbor) map[string]time.Duration {
	defer n.awaitIdle()
	for _, load := range neighbors {
		request := n.parse(load.method, load.input)
		for _, key := range load.keys {
			f := newFlood(n.t, n.Addr(), n.keys.of[key], "/"+load.method, request, (*flood).send)
			defer f.close()
			f.send(load.inFlight)
		}
	}
	var (
		mu      sync.Mutex
		p99     = map[string]time.Duration{}
		victims sync.WaitGroup
	)
	for method, input := range map[string]string{
		checkMethod: `{"tenant":"bank",` + cheapItem + `}`,
		writeMethod: `{"tenant":"bank","updates":` + array(1, touchViewers) + `}`,
		listMethod:  `{"tenant":"bank","type":"doc","permission":"viewer","subject":{"type":"user","id":"bob"}}`,
	} {
		request := n.parse(method, input)
		victims.Go(func() {
			measured := n.p99Of(method, request)
			mu.Lock()
			defer mu.Unlock()
			p99[method] = measured
		})
	}
	victims.Wait()
	return p99
}

// p99Of sends a request every few milliseconds, and returns the p99 after a warm-up.
func (n *workNode) p99Of(method string, request proto.Message) time.Duration {
	const warmUp, length, interval = 500 * time.Millisecond, 4 * time.Second, 10 * time.Millisecond
	ctx := n.as(n.keys.of["other"])
	var latencies []time.Duration
	for begun := time.Now(); time.Since(begun) < warmUp+length || len(latencies) == 0; <-time.After(interval) {
		sent := time.Now()
		if _, err := n.sendIn(ctx, "/"+method, request); err != nil {
			n.t.Error(fmt.Errorf("%s of the other tenant: %w", method, err))
		}
		if sent.Sub(begun) > warmUp {
			latencies = append(latencies, time.Since(sent))
		}
	}
	slices.Sort(latencies)
	return latencies[len(latencies)*99/100]
}
