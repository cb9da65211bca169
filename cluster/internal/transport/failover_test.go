package transport

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

func TestProbeTCP_TellsAClosedPortFromABusyProcess(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0") // nothing accepts
	if err != nil {
		t.Fatal(err)
	}
	if err := probeTCP(t.Context(), lis.Addr().String()); err != nil {
		t.Errorf("busy: %v", err)
	}
	lis.Close()
	if err := probeTCP(t.Context(), lis.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("closed: %v, want syscall.ECONNREFUSED", err)
	}
}
