package goclient

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/testserver"
	"github.com/pemba-authz/pemba/tuple"
)

// Concurrent callers write, check and cancel at random, with every consistency. They check both tuples that
// they have written and tuples that do not exist. Each caller must get the result of its own check, and that
// result must reflect the caller's own writes.
func TestMerge_RandomHistory(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	node := testserver.Open(t)
	node.WriteSchema(schema)
	servers := []*testserver.Server{node.Serve(testserver.Config{}), node.Serve(testserver.Config{})}
	c, batches := counted(t, client.Config{Addrs: []string{servers[0].Addr, servers[1].Addr}, ReadYourWrites: true, SpreadReads: true})
	awaitReady(t, c)
	touch(t, c, "doc:z#viewer@user:ann")
	var workers sync.WaitGroup
	for w := range 24 {
		rng := rand.New(rand.NewPCG(seed, uint64(w)))
		workers.Go(func() {
			there := map[int]bool{}
			token := ""
			for range 60 {
				i := rng.IntN(4)
				doc := fmt.Sprintf("doc:%d-%d", w, i)
				if rng.IntN(8) == 0 {
					request := client.WriteRequest{Touch: []tuple.Tuple{parse(t, doc+"#viewer@user:ann")}}
					if there[i] {
						request = client.WriteRequest{Delete: request.Touch}
					}
					result, err := c.Write(context.Background(), request)
					if err != nil {
						t.Errorf("write: %v", err)
						return
					}
					token = result.ConsistencyToken
					there[i] = !there[i]
				}
				checkHistory(t, rng, c, doc, there[i], token)
			}
		})
	}
	workers.Wait()
	if batches.Load() == 0 {
		t.Error("no batch was sent")
	}
}

func checkHistory(t *testing.T, rng *rand.Rand, c *client.Client, doc string, there bool, token string) {
	r := checkOf(t, doc+"#view@user:ann")
	want := client.Denied
	if there {
		want = client.Allowed
	}
	switch rng.IntN(5) {
	case 0:
		r.Consistency = client.Latest()
	case 1:
		if token != "" {
			r.Consistency = client.AtLeast(token)
		}
	case 2:
		r.Object.ID, want = "z", client.Allowed
	case 3:
		r.Subject.ID, want = "bob", client.Denied
	}
	ctx := context.Background()
	if rng.IntN(4) == 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(rng.IntN(2000))*time.Microsecond)
		defer cancel()
	}
	a, err := c.Decide(ctx, r)
	switch {
	case err == nil && a.Decision != want:
		t.Errorf("%s#%s@%s at %v: %v, want %v", r.Object, r.Permission, r.Subject, r.Consistency, a.Decision, want)
	case err != nil && !errors.Is(err, context.DeadlineExceeded):
		t.Errorf("%v", err)
	}
}
