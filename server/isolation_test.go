//go:build unix

package server

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/internal/testing/harness"
)

// A neighbour is the load of the tenant "shop". Each of its connections keeps the same request in flight
// several times.
type neighbour struct {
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

// TestSim_Isolation compares the p99 of a tenant's checks, writes and lists beside an attacker with the same
// beside an honest tenant at full load. It measures wall time, so it needs an idle machine.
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
	honest := []neighbour{
		{checkMethod, `{"tenant":"shop",` + cheapItem + `}`, 64, shopKeys},
		{writeMethod, `{"tenant":"shop","updates":` + array(5, touchViewers) + `}`, 16, shopKeys[:1]},
	}
	inputs := workInputs(1)
	mediumCheck := `{"tenant":"shop",` + cheapItem + `,"contextJson":` + quoted(`{"a":`+array(5000, "{}")+`}`) + `}`
	attackers := map[string]neighbour{
		"batches that share contexts":           {batchMethod, inputs["batch"][0], 10, shopKeys},
		"batches with large contexts":           {batchMethod, inputs["batch"][2], 4, shopKeys},
		"checks just below a slot":              {checkMethod, mediumCheck, 250, shopKeys},
		"the same through a key for all":        {checkMethod, mediumCheck, 250, []string{"other", "other", "other", "other"}},
		"schemas with partials":                 {"pemba.v1.SchemaService/ValidateSchema", inputs["draft"][0], 10, shopKeys},
		"caveats that are slow to compile":      {"pemba.v1.SchemaService/ValidateSchema", inputs["draft"][2], 10, shopKeys},
		"lists that evaluate expensive caveats": {listMethod, inputs["objects"][0], 10, shopKeys},
		"large writes":                          {writeMethod, `{"tenant":"shop","updates":` + array(3000, touchViewers) + `}`, 16, shopKeys},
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

// latenciesBeside returns the p99 of each method of the tenant "bank" while the neighbours run.
func (n *workNode) latenciesBeside(neighbours ...neighbour) map[string]time.Duration {
	defer n.awaitIdle()
	for _, load := range neighbours {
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
