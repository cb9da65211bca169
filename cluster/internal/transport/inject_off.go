//go:build !faults

package transport

import (
	"github.com/hashicorp/raft"
)

// withFaults does nothing without the build tag "faults".
func withFaults(n *network) raft.Transport { return n }
