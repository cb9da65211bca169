// Package freeport chooses ports for programs that tests start.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// The ports are below those that systems choose for listeners on port 0. A port that was
// chosen so can be taken by another program before the program of the test listens on it, or
// while that restarts.
const first, blocks = 20_000, 1200

var (
	mu    sync.Mutex
	order = rand.Perm(blocks) // guarded by mu; the block that was returned last is at the end
	// UDP sockets on the first ports of the blocks of this process, guarded by mu. They stay open
	// until it ends, so that the tests of other packages, which run at the same time, use other blocks.
	claims = map[int]net.PacketConn{}
)

// Ten returns the first of ten loopback ports that nothing listens on, a multiple of ten.
func Ten() int {
	mu.Lock()
	defer mu.Unlock()
	for range order {
		port := first + 10*order[0]
		order = append(order[1:], order[0])
		if claim(port) && isFree(port) {
			return port
		}
	}
	panic("freeport: all ports are in use")
}

// claim reports whether the block at port is this process's.
func claim(port int) bool {
	if claims[port] == nil {
		c, err := net.ListenPacket("udp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			return false
		}
		claims[port] = c
	}
	return true
}

func isFree(port int) bool {
	for i := range 10 {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port+i))
		if err != nil {
			return false
		}
		l.Close()
	}
	return true
}

// Addr returns a loopback address that nothing listens on.
func Addr() string { return fmt.Sprintf("127.0.0.1:%d", Ten()) }
