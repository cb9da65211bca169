package transport

import (
	"errors"
	"log/slog"
	"sync"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

// open returns a transport whose node belongs to a cluster and has no other members. change may alter its options.
// Its Raft runs on another transport, so the test receives the admitted requests, or leaves them waiting.
func open(t *testing.T, change func(*Options)) *Transport {
	t.Helper()
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = "self", hclog.NewNullLogger()
	memory, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
	d, err := disk.Open(disk.Options{NodeID: "self", Stores: &disk.Stores{Log: memory, Stable: memory, Snapshots: snapshots}})
	if err == nil {
		err = d.Identity.SetCluster("c")
	}
	if err != nil {
		t.Fatal(err)
	}
	opts := Options{Raft: conf, Disk: d, Logger: slog.New(slog.DiscardHandler), Node: Node{
		Err: func() error { return nil }, MayCampaign: func() bool { return true }, IsHangingButNeeded: func() bool { return false },
		NextRevision:   func() (<-chan struct{}, func()) { return make(chan struct{}), func() {} },
		ReportRollback: func(raft.Server, disk.Position) error { return nil },
	}}
	change(&opts)
	tr, err := Open(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	_, idle := raft.NewInmemTransport("idle")
	tr.raft, err = raft.NewRaft(conf, &raft.MockFSM{}, memory, d.Stable, snapshots, idle)
	if err != nil {
		t.Fatal(err)
	}
	var loops sync.WaitGroup
	tr.Run(&loops)
	t.Cleanup(func() {
		loops.Wait()
		_ = errors.Join(tr.Close(), tr.raft.Shutdown().Error())
	})
	return tr
}

// over returns an option for open that uses inner instead of the network.
func over(inner raft.Transport) func(*Options) { return func(o *Options) { o.Inner = inner } }
