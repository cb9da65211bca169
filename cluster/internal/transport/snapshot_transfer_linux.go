package transport

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// limitRetransmissions makes a connection fail if sent data is not acknowledged within sendStallTimeout.
//
// TCP sends no keepalives while it has such data. If a follower died with the end of a snapshot still in the
// leader's send buffer, Linux would otherwise retransmit it for 15 minutes.
func limitRetransmissions(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		// Some sandboxes lack this option. A transfer must still be possible there.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(sendStallTimeout.Milliseconds()))
	})
}
