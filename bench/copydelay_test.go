//go:build linux

package bench

import (
	"testing"

	"github.com/pemba-authz/pemba/client"
)

// BenchmarkCopyDelay measures how long an acknowledged write takes to reach a client's replica in a
// three-node cluster. It compares a replica that follows the leader with one that follows a follower.
//
//	go test -run '^$' -bench CopyDelay -benchtime 10x ./bench
func BenchmarkCopyDelay(b *testing.B) {
	f, p := newFleet(b), population(b, 100_000, 1)
	g := f.cluster(p, 0)
	dial := func(to *process) *client.Client {
		c, err := client.Dial(client.Config{Addrs: []string{to.addr}})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { c.Close() })
		return c
	}
	writer := &embedded{p: p, client: dial(g.leader)}
	measure := func(from *process) func(*testing.B) {
		r := (&embedded{client: dial(from)}).open(b)
		b.Cleanup(func() { r.Close() })
		return func(b *testing.B) {
			writer.delay(b, r)
			g.hasSameLeader(b)
		}
	}
	b.Run("follower", measure(g.followers[0]))
	b.Run("leader", measure(g.leader))
}
