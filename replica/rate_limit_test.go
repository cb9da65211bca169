package replica

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
)

// Until its replica is loaded, a program sends all checks to the cluster, and may exceed its key's rate
// limit. The replica must load anyway.
func TestReplica_LoadsWhileItsKeyIsRateLimited(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "keys")
	lines := fmt.Sprintf("admin %x\nshop %x rate-limit=1\n", sha256.Sum256([]byte("pk1_admin")), sha256.Sum256([]byte("pk1_shop")))
	harness.WriteFile(t, file, lines)
	w := newWorldWith(t, server.Config{KeysFile: file}, "pk1_admin", "document:a#viewer@user:ann")
	shop := &world{t: t, Client: w.dial(client.Config{Addrs: []string{w.server.Addr()}, Key: "pk1_shop"})}
	for {
		_, err := client.InternalOf(shop.Client).WithFailFast(true).Decide(within(t), checkOf(t, "document:a#view@user:ann", client.Any()))
		if codeOf(err) == codes.ResourceExhausted {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	shop.open(Config{})
}
