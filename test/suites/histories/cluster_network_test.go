//go:build linux

package histories

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
	"time"
)

// TestNetwork_CutIsOneWay checks that a cut interrupts an established connection in only one
// direction, and that the dropped data arrives after the network has healed.
func TestNetwork_CutIsOneWay(t *testing.T) {
	requireFault(t, canUnshare)
	w, err := newSwitchedNetwork(2)
	if err != nil {
		t.Fatal(err)
	}
	defer w.close()
	here, there := connect(t, w)
	defer here.Close()
	defer there.Close()
	say := func(from, to net.Conn, text string, arrives bool) {
		t.Helper()
		if _, err := from.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
		wait := 10 * time.Second
		if !arrives {
			wait = 300 * time.Millisecond
		}
		if err := to.SetReadDeadline(time.Now().Add(wait)); err != nil {
			t.Fatal(err)
		}
		buf := make([]byte, len(text))
		n, err := to.Read(buf)
		if arrived := err == nil && n == len(text); arrived != arrives {
			t.Fatalf("%q: arrived %v, want %v: %v", text, arrived, arrives, err)
		}
	}
	say(here, there, "a", true)
	say(there, here, "b", true)
	if err := w.cut([]int{0}, []int{1}); err != nil {
		t.Fatal(err)
	}
	say(here, there, "c", false)
	if err := w.heal(); err != nil {
		t.Fatal(err)
	}
	if err := there.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := there.Read(make([]byte, 1)); err != nil {
		t.Fatalf("after healing: %v", err)
	}
	say(here, there, "d", true)
	say(there, here, "e", true)
}

func TestNetwork_RejectFailsConnectionsAtOnce(t *testing.T) {
	requireFault(t, canUnshare)
	w, err := newSwitchedNetwork(2)
	if err != nil {
		t.Fatal(err)
	}
	defer w.close()
	// The cut alone would make a connection attempt time out. The reject must make it fail at once.
	if err := errors.Join(w.reject([]int{0}, 1), w.cut([]int{1}, []int{0})); err != nil {
		t.Fatal(err)
	}
	err = w.sandboxes[0].do(func() error {
		_, err := net.DialTimeout("tcp", w.sandboxes[1].ip+":7000", dialTimeout)
		return err
	})
	if !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("got %v, want %v", err, syscall.ECONNREFUSED)
	}
	if err := w.heal(); err != nil {
		t.Fatal(err)
	}
	from, to := connect(t, w)
	from.Close()
	to.Close()
}

// connect connects sandbox 0 to sandbox 1.
func connect(t *testing.T, w *network) (from, to net.Conn) {
	t.Helper()
	var l net.Listener
	err := w.sandboxes[1].do(func() (err error) {
		l, err = net.Listen("tcp", w.sandboxes[1].ip+":7000")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	err = w.sandboxes[0].do(func() (err error) {
		from, err = (&net.Dialer{Timeout: dialTimeout}).DialContext(context.Background(), "tcp", l.Addr().String())
		return err
	})
	if err == nil {
		to, err = l.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	return from, to
}
