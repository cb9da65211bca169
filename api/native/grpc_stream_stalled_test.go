package native

import (
	"context"
	"runtime"
	"testing"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A client that reads no response for MaxStall is disconnected, which frees the slot of its stream.
func TestStreamCheck_StalledClientReleasesItsSlot(t *testing.T) {
	f, s := openWithShortStall(t)
	ctx, cancel := context.WithCancel(deadline(t))
	defer cancel()
	stalled, err := f.permissions.StreamCheck(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for used(s, guard.LimitStreams) == 0 && ctx.Err() == nil {
		runtime.Gosched()
	}
	query := streamRequest(t, 1, "doc:a#view@user:ann", nil)
	go func() {
		for stalled.Send(query) == nil {
		}
	}()
	for used(s, guard.LimitStreams) > 0 && ctx.Err() == nil { // until the server gives up
		runtime.Gosched()
	}
	if n := used(s, guard.LimitStreams); n != 0 {
		t.Errorf("%d slots are taken, want 0", n)
	}
	for err = nil; err == nil; {
		_, err = stalled.Recv()
	}
	if reason(err) != "SLOW_READER" {
		t.Errorf("cut off with %v, want SLOW_READER", err)
	}
}

// Shutdown must not wait for a client that has opened Import and Replicate streams and sends nothing.
func TestShutdown_DoesNotWaitForIdleClients(t *testing.T) {
	f, s := openServer(t)
	silent, err := f.tuples.Import(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	silentCopy, err := internalpb.NewReplicationServiceClient(f.conn).Replicate(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	for used(s, guard.LimitStreams) < 2 && silent.Context().Err() == nil {
		runtime.Gosched()
	}
	if err := s.Shutdown(deadline(t)); err != nil {
		t.Errorf("shutdown: %v", err)
	}
	if _, err := silent.Recv(); reason(err) != "NODE_SHUTTING_DOWN" {
		t.Errorf("the import ends with %v, want NODE_SHUTTING_DOWN", err)
	}
	if _, err := silentCopy.Recv(); reason(err) != "NODE_SHUTTING_DOWN" {
		t.Errorf("the copy ends with %v, want NODE_SHUTTING_DOWN", err)
	}
}

// A brokenImport is an import stream whose Recv method panics.
type brokenImport struct{ importStream }

func (b *brokenImport) Recv() (*pembav1.ImportRequest, error) { panic("hostile") }

// The batches of an import are received in a separate goroutine, whose panics the guard cannot recover.
// Such a panic must end only that import, and not the process.
func TestImport_PanicWhileReceivingEndsThatImportOnly(t *testing.T) {
	var service *authz.Service
	f, _ := serverWith(t, t.TempDir(), guard.Config{}, func(c *Config) { service = c.Service }, authz.Options{})
	if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: testSchema}); err != nil {
		t.Fatal(err)
	}
	run, err := service.Import(deadline(t), authz.Caller{}, authz.DefaultTenant, authz.ImportRequest{})
	if err != nil {
		t.Fatal(err)
	}
	received := make(chan error, 1)
	go func() {
		received <- receiveBatches(t.Context(), &brokenImport{}, &pembav1.ImportStart{}, run, make(chan int64, 1))
	}()
	if more, err := run.Next(deadline(t)); more || err != nil {
		t.Errorf("next: got %v, %v, want false and no error", more, err)
	}
	if err := <-received; err == nil {
		t.Error("the import ended well")
	}
}
