package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// discover requests a NodeInfo from each address in Config.Join and from each known node port. The error
// lists the Join addresses that did not respond.
func (j *joiner) discover(ctx context.Context) ([]NodeInfo, error) {
	return j.pollNodes(ctx, j.cfg.Join, j.knownAddrs())
}

// pollNodes requests the NodeInfo of the nodes at the given client addresses and node ports, in parallel. The
// result excludes this node, and has no duplicates. It is valid even if there is an error. The error lists
// the client addresses that did not respond, and any nodes that use this node's ID.
func (j *joiner) pollNodes(ctx context.Context, clients, ports []string) ([]NodeInfo, error) {
	var mu sync.Mutex
	var all []NodeInfo
	var errs []error
	add := func(s []NodeInfo, err error) {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, s...)
		if err != nil {
			errs = append(errs, err)
		}
	}

	var wg sync.WaitGroup
	for _, addr := range clients {
		wg.Go(func() { add(j.cfg.Discovery.Discover(ctx, addr)) })
	}
	for _, addr := range ports {
		wg.Go(func() {
			if s, err := j.anyNodeAt(addr).Info(ctx); err == nil {
				add([]NodeInfo{s}, nil)
			}
		})
	}
	wg.Wait()

	// Sort the errors to keep the message stable, so that it is not logged again on every attempt.
	slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })

	// Remove duplicates and this node itself.
	key := func(info NodeInfo) string { return info.DiskID + info.Process }
	slices.SortFunc(all, func(a, b NodeInfo) int { return strings.Compare(key(a), key(b)) })
	all = slices.CompactFunc(all, func(a, b NodeInfo) bool { return key(a) == key(b) })
	all = slices.DeleteFunc(all, func(s NodeInfo) bool { return s.Process == j.process })

	for _, s := range all {
		if s.NodeID == j.cfg.NodeID {
			errs = append(errs, fmt.Errorf("another node with the ID %s runs at %s", s.NodeID, s.Addr))
		}
	}
	return all, errors.Join(errs...)
}

// knownAddrs returns the node port addresses of all other nodes in the Raft configuration or the bootstrap
// plan.
func (j *joiner) knownAddrs() []string {
	addrs := j.memberAddrs()
	if p := j.disk.Identity.Get().Plan; p != nil {
		for _, f := range p.InitialMembers {
			addrs = append(addrs, f.Addr)
		}
	}
	slices.Sort(addrs)
	addrs = slices.Compact(addrs)
	return slices.DeleteFunc(addrs, func(a string) bool { return a == j.addr() })
}
