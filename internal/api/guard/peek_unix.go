//go:build unix

package guard

import (
	"io"
	"net"
	"syscall"
)

// peek waits for the first len(b) bytes of a TCP connection and leaves them there. It
// reports false for other connections.
func peek(c net.Conn, b []byte) (ok bool, err error) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return false, nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return true, err
	}
	var n int
	var failed error
	err = raw.Read(func(fd uintptr) (done bool) {
		n, _, failed = syscall.Recvfrom(int(fd), b, syscall.MSG_PEEK)
		if failed == syscall.EAGAIN {
			return false
		}
		return failed != nil || n == 0 || n == len(b)
	})
	switch {
	case err != nil:
		return true, err
	case failed != nil:
		return true, failed
	case n == 0:
		return true, io.EOF
	}
	return true, nil
}
