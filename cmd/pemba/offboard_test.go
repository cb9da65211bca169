package main

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// A hookedConn calls beforeWrite each time that it sends data.
type hookedConn struct {
	net.Conn
	beforeWrite func()
}

func (c hookedConn) Write(p []byte) (int, error) {
	c.beforeWrite()
	return c.Conn.Write(p)
}

// Eve gets a new tuple before each request, so the preview is always outdated.
func TestOffboard_RequiresThePlanOnlyIfItWasShown(t *testing.T) {
	_, addr := serveGatedSchema(t)
	share := func() { pemba("", "tuple", "write", "doc:"+uuid.NewString()+"#viewer@user:eve", "--addr", addr) }
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		return hookedConn{conn, share}, err
	}
	for flag, want := range map[string]string{"--yes": "undo with", "--yes=false": "have changed since"} {
		var stderr strings.Builder
		env := &cli.Env{IO: &cli.IO{In: strings.NewReader("y\n"), Out: io.Discard, Err: &stderr}, Dialer: dial}
		status := execute(t.Context(), env, []string{"tuple", "offboard", "user:eve", flag, "--addr", addr, "--timeout", "1m"})
		if (status == cli.ExitError) == (flag == "--yes") || !strings.Contains(stderr.String(), want) {
			t.Errorf("%s: got the status %d and %q, want %q", flag, status, stderr.String(), want)
		}
	}
}
