//go:build !linux

package transport

import "syscall"

// limitRetransmissions does nothing, so the operating system's own limit applies.
func limitRetransmissions(_, _ string, _ syscall.RawConn) error { return nil }
