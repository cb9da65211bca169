//go:build external

package nodejs

import (
	"context"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"github.com/authzed/authzed-go/v1"
	openfga "github.com/openfga/go-sdk"
	fga "github.com/openfga/go-sdk/client"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/harness"
)

// renewalLoad is JavaScript that calls the script's check function from eight concurrent callers, for as many
// seconds as the script specifies.
const renewalLoad = `
await check();
let checks = 0;
const end = Date.now() + 1000 * seconds;
await Promise.all(Array.from({ length: 8 }, async () => {
  for (; Date.now() < end; checks++) await check();
}));
console.log(checks, "checks");`

// The SDKs' retries are off, so a single failed request fails the test.
func TestRenewal_FailsNoRequestOfOtherSDKs(t *testing.T) {
	const shortAge = time.Second
	spiceDB, openFGA := edgeExamples[0], edgeExamples[1]
	open := func(t *testing.T, storeID, file, policy string, age time.Duration) string {
		node := harness.Must(server.Open(t.Context(), server.Config{DataDir: t.TempDir(), Log: harness.Discard, StoreID: storeID,
			Load: harness.WriteFile(t, filepath.Join(t.TempDir(), file), policy), MaxConnectionAge: age}))
		var connections atomic.Int32
		link := harness.Must(faultproxy.Open(faultproxy.Config{Targets: []string{node.Addr()}, Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			connections.Add(1)
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}}))
		t.Cleanup(func() {
			link.Close()
			node.Close()
			t.Log(connections.Load(), "connections")
			if connections.Load() < 2 {
				t.Error("got no second connection, want renewals")
			}
		})
		return link.Addr()
	}

	loadFromNode := func(t *testing.T, addr, script string) {
		run(t, harness.WriteFile(t, filepath.Join(t.TempDir(), "load.js"), script+renewalLoad), addr)
	}
	loadFromGo := func(t *testing.T, check func() error) {
		var running sync.WaitGroup
		for range 8 {
			running.Go(func() {
				for start := time.Now(); time.Since(start) < 5*time.Second && !t.Failed(); {
					if err := check(); err != nil {
						t.Error(err)
					}
				}
			})
		}
		running.Wait()
	}

	t.Run("SpiceDB/Node.js", func(t *testing.T) {
		// grpc-js retries a REFUSED_STREAM error only once, so the next connection must live longer than any
		// stall on a busy machine.
		loadFromNode(t, open(t, "", spiceDB.file, spiceDB.policy, 4*time.Second), spiceDB.prologue+`
const seconds = 10;
const client = v1.NewClient(key, process.argv[2], v1.ClientSecurity.INSECURE_PLAINTEXT_CREDENTIALS).promises;
const check = () => client.checkPermission(v1.CheckPermissionRequest.create({ resource, permission: "view", subject }));`)
	})

	t.Run("OpenFGA/Node.js", func(t *testing.T) {
		loadFromNode(t, open(t, storeID, openFGA.file, openFGA.policy, shortAge), openFGA.prologue+`
const seconds = 5;
const client = new OpenFgaClient({ apiUrl: "http://" + process.argv[2], storeId, retryParams: { maxRetry: 0 } });
const check = () => client.check({ user: "user:ann", relation: "viewer", object: "document:plan" });`)
	})

	t.Run("SpiceDB/Go", func(t *testing.T) {
		addr := open(t, "", spiceDB.file, spiceDB.policy, shortAge)
		client := harness.Must(authzed.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDisableRetry()))
		defer client.Close()
		loadFromGo(t, func() error {
			_, err := client.CheckPermission(t.Context(), &v1.CheckPermissionRequest{
				Resource: &v1.ObjectReference{ObjectType: "document", ObjectId: "plan"}, Permission: "view",
				Subject: &v1.SubjectReference{Object: &v1.ObjectReference{ObjectType: "user", ObjectId: "ann"}},
			})
			return err
		})
	})

	t.Run("OpenFGA/Go", func(t *testing.T) {
		url := "http://" + open(t, storeID, openFGA.file, openFGA.policy, shortAge)
		client := harness.Must(fga.NewSdkClient(&fga.ClientConfiguration{ApiUrl: url, StoreId: storeID, RetryParams: &openfga.RetryParams{MinWaitInMs: 1}}))
		loadFromGo(t, func() error {
			_, err := client.Check(t.Context()).Body(fga.ClientCheckRequest{User: "user:ann", Relation: "viewer", Object: "document:plan"}).Execute()
			return err
		})
	})
}
