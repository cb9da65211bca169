package guard

import (
	"testing"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestEvictFor_FindsAVictimWithoutVisitingOtherCalls(t *testing.T) {
	s := new(Server)
	s.MaxRequestBytes = 1 << 20
	s.pools = newPools(Config{MaxRequests: 100, MaxQueryBytes: 1 << 20, MaxBytes: 1 << 20})
	p := s.pools.clients
	m := new(method)
	m.MaxRequestBytes = s.MaxRequestBytes
	begin := func() *call {
		// Setting hasEnded keeps abort from using the transport, which these calls do not have.
		c := &call{server: s, method: m, pool: p, owner: work.Tenant("shop"), protocol: protocolGRPC, hasEnded: true, requests: 1}
		harness.NoError(t, c.take(p.requests, 1))
		p.unfinished.add(c)
		return c
	}
	idle, first, second := begin(), begin(), begin()
	harness.Must(first.holdRequest(0, 1<<20, false))

	// The test hangs if the search visits the idle call.
	idle.mu.Lock()
	held := harness.Must(second.holdRequest(0, 1<<20, false))
	idle.mu.Unlock()

	if p.unfinished.remove(first) == nil || p.unfinished.remove(idle) != nil || p.unfinished.remove(second) != nil {
		t.Error("only the call that held the bytes must make way")
	}
	if bytes, requests := p.requestBytes(m).Used(), p.requests.Used(); bytes != held || requests != 2 || len(p.unfinished.oldest) != 0 {
		t.Errorf("got %d bytes, %d requests and %d rings, want %d, 2 and 0", bytes, requests, len(p.unfinished.oldest), held)
	}
}
