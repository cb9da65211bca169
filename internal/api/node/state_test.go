package node

import (
	"testing"

	"github.com/pemba-authz/pemba/store"
)

func TestPeers_CarriesTheState(t *testing.T) {
	members := bootstrapped(t, nil)
	source := members[1]
	sameState(t, members)
	state, err := members[0].cfg.Peers.Peer(source.Info().Addr, source.name()).ReadState(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	copied := store.New(store.Options{})
	if err := copied.Restore(state); err != nil {
		t.Fatal(err)
	}
	got, _ := copied.Cluster()
	want, _ := source.Store().Cluster()
	if got != want {
		t.Errorf("got the state of the cluster %q, want %q", got, want)
	}
}
