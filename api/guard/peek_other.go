//go:build !unix

package guard

import "net"

// peek always reports false, because it is implemented only on Unix.
func peek(net.Conn, []byte) (ok bool, err error) { return false, nil }
