//go:build !faults

package transport

import (
	"github.com/hashicorp/raft"
)

// withFaults does nothing without the build tag "faults".
func withFaults(t *network) raft.Transport { return t }
