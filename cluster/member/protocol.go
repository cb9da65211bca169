package member

import (
	"fmt"

	"github.com/pemba-authz/pemba/store"
)

// Protocol is the version of the messages between nodes. Nodes with different protocol versions reject each
// other, so increasing it breaks rolling upgrades. To change messages, log entries or snapshots, add a
// feature level instead.
const Protocol = 10

// CheckProtocol checks that another node's protocol version equals Protocol. A missing version (0) is treated
// as 1. The error wraps store.ErrOlderVersion or store.ErrNewerVersion.
func CheckProtocol(version int) error {
	if err := store.CheckFormat(max(version, 1), Protocol); err != nil {
		return fmt.Errorf("the protocol of the other node is not supported: %w", err)
	}
	return nil
}
