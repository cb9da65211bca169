package transport

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/pemba-authz/pemba/test/harness"
)

// Only the kernel can notice a follower that dies after the last write. Dropping packets needs root, so this
// test checks the socket's options.
func TestSnapshotDialer_LimitsTheSilenceOfAMachine(t *testing.T) {
	listener := harness.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	conn := harness.Must(snapshotDialer.Dial("tcp", listener.Addr().String()))
	defer conn.Close()

	raw := harness.Must(conn.(*net.TCPConn).SyscallConn())
	harness.Must(0, raw.Control(func(fd uintptr) {
		option := func(name int) int { return harness.Must(unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, name)) }

		if got := option(unix.TCP_KEEPIDLE) + option(unix.TCP_KEEPCNT)*option(unix.TCP_KEEPINTVL); got != 30 {
			t.Errorf("keepalives end after %d s, want 30", got)
		}
		if got := option(unix.TCP_USER_TIMEOUT); got != 30_000 {
			t.Errorf("retransmissions end after %d ms, want 30000", got)
		}
	}))
}
