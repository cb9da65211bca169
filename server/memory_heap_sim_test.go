//go:build unix

package server

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/internal/system/gc"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// TestSim_Heap lets one caller fill the store of the smallest node, and then use all of its budgets at once.
func TestSim_Heap(t *testing.T) {
	// A concurrent collection counts everything that is allocated during it as live. That can be tens of
	// megabytes of garbage here, depending on the CPU's speed.
	if !strings.Contains(os.Getenv("GODEBUG"), "gcstoptheworld=1") {
		t.Skip(`needs GODEBUG=gcstoptheworld=1, which "make sim" sets`)
	}

	const limit = minBudgetedMemory
	n := &workNode{conformanceNode: openConformance(t, defaultLimits, func(c *Config) { c.MemoryLimit, c.liveHeap = limit, gc.LiveHeap })}
	n.names = strings.NewReplacer()
	n.createTenant("shop")
	key := n.keys.of["admin"]

	var most int64
	measure := func() {
		// Unlike liveHeap, this leaves out the garbage that running requests have allocated since the collection.
		runtime.GC()
		most = max(most, gc.LiveHeap())
	}

	// The batches are as large as those of an import.
	batch := func(number int) proto.Message {
		return n.parse(writeMethod, `{"tenant":"shop","updates":`+array(10_000, strings.Replace(touchViewers, "w#", fmt.Sprintf("document-%d-#", number), 1))+`}`)
	}
	for i := 0; ; i++ {
		_, err := n.send(n.keys.of[shopKeys[0]], "/"+writeMethod, batch(i))
		if infoOf(err).GetReason() == "CAPACITY_EXCEEDED" {
			t.Logf("%d batches fill the store, with a heap of %d MiB", i, liveHeap()>>20)
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if i%10 == 0 {
			measure()
		}
	}

	// These calls stay open, because their client does not read.
	list := n.parse(listMethod, `{"tenant":"shop","type":"doc","permission":"viewer","subject":{"type":"user","id":"bob"}}`)
	n.newAttacker().flood(listMethod, key, 100, completeAttack(t, list, false))
	n.newAttacker().flood("pemba.v1.TupleService/Watch", key, 200, completeAttack(t, &pb.WatchRequest{Tenant: "shop"}, false))
	n.newAttacker().flood(checkMethod, key, 500, attack{data: message(0, 4<<10, make([]byte, 4<<10-1))})

	inputs := workInputs(1)
	for _, load := range []neighbor{
		{method: checkMethod, input: `{"tenant":"shop",` + cheapItem + `,"contextJson":` + quoted(`{"a":`+array(5000, "{}")+`}`) + `}`},
		{method: writeMethod, input: `{"tenant":"shop","updates":` + array(3000, touchViewers) + `}`},
		{method: "pemba.v1.SchemaService/ValidateSchema", input: inputs["draft"][0]},
	} {
		f := newFlood(t, n.Addr(), key, "/"+load.method, n.parse(load.method, load.input), (*flood).send)
		defer f.close()
		f.send(32)
	}

	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); <-time.After(100 * time.Millisecond) {
		measure()
	}
	t.Logf("the live heap has reached %.2f of the limit", float64(most)/limit)
	if most > limit {
		t.Errorf("got a live heap of %d MiB, want at most %d", most>>20, limit>>20)
	}
}
