//go:build unix

package guard

import (
	"io"
	"net"
	"syscall"
)

// peek waits for the first len(b) bytes of a TCP connection and copies them to b without consuming them.
// If c is not a TCP connection, peek does nothing and reports false.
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
	var recvErr error
	// Read calls the function again whenever more data arrives, until it reports that it is done.
	err = raw.Read(func(fd uintptr) (done bool) {
		n, _, recvErr = syscall.Recvfrom(int(fd), b, syscall.MSG_PEEK)
		if recvErr == syscall.EAGAIN {
			return false
		}
		return recvErr != nil || n == 0 || n == len(b)
	})
	switch {
	case err != nil:
		return true, err
	case recvErr != nil:
		return true, recvErr
	case n == 0:
		return true, io.EOF
	}
	return true, nil
}
