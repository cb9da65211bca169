//go:build !faults

package cluster

import "github.com/hashicorp/raft"

// Without the build tag, the hooks of package faulty do nothing.

func withFaults(c Config) Config { return c }

func transportWithFaults(t *raft.NetworkTransport) raft.Transport { return t }

func (n *Node) moveHorizonLocally(uint64) {}

// delayDisk does nothing without the build tag "faults".
func delayDisk() {}

func (n *Node) injectMemoryFaults() {}
