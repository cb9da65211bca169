//go:build !unix

package guard

import "net"

// peek reports that it is not implemented on these systems.
func peek(net.Conn, []byte) (ok bool, err error) { return false, nil }
