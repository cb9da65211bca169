package replica

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/replica/follower"
	"github.com/pemba-authz/pemba/test/harness"
)

// Each schema makes a permission depend on one more type, so that a partial replica is reloaded while it is
// in use. No check with the token of a revocation may be allowed.
func TestCheck_WhileTheReplicaReloads(t *testing.T) {
	t.Parallel()
	const replacements = 5
	schema := func(n int) string {
		var types, relations, view strings.Builder
		for i := range replacements {
			fmt.Fprintf(&types, "definition bill%d {\n  relation payer: user\n}\n", i)
			fmt.Fprintf(&relations, "  relation r%d: bill%d\n", i, i)
			if i < n {
				fmt.Fprintf(&view, " + r%d->payer", i)
			}
		}
		return fmt.Sprintf("definition user {}\n%sdefinition document {\n  relation viewer: user\n%s  permission view = viewer%s\n}\n", &types, &relations, &view)
	}

	w := newWorld(t)
	w.schema(schema(0))
	r := w.open(Config{Permissions: []string{"document#view"}, MaxStaleness: 400 * time.Millisecond}) // its age is measured often

	var revoked [replacements]atomic.Pointer[string]
	var n atomic.Int64 // counts revocations
	var checkers sync.WaitGroup
	stop := make(chan struct{})
	for range 4 {
		checkers.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if n.Load() == 0 {
					continue
				}

				i := rand.IntN(int(n.Load()))
				a, err := r.Decide(t.Context(), checkOf(t, fmt.Sprintf("document:a#view@user:%d", i), client.AtLeast(*revoked[i].Load())))
				if err != nil || a.Decision != client.Denied {
					t.Errorf("after revocation %d: %v, %v", i, a.Decision, err)
					return
				}
			}
		})
	}

	copies := map[*follower.Replica]bool{r.follower.Replica(): true}
	for i := range replacements {
		viewer := fmt.Sprintf("document:a#viewer@user:%d", i)
		w.touch(viewer)
		w.schema(schema(i + 1))
		token := w.remove(viewer)
		revoked[i].Store(&token)
		n.Add(1)

		harness.Eventually(t, "a copy with the revocation", func() bool {
			d := r.follower.Replica()
			if d == nil || copies[d] {
				return false
			}
			copies[d] = true
			return true
		})
	}

	harness.Eventually(t, "an answer of a copy", func() bool { return r.Status().Local > 0 || t.Failed() })
	close(stop)
	checkers.Wait()
}
