package opscmd

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"
)

// A node that hangs runs, so its operator must not be told that it does not.
func TestHealth_OfANodeThatHangs(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections and answers nothing
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if text, ok := getHealth(ctx, "http://"+listener.Addr().String()+"/readyz"); ok || !strings.Contains(text, "the node hangs") {
		t.Errorf("%v %q", ok, text)
	}
}
