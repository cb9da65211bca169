package guard

import (
	"bytes"
	"errors"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// A frameClient writes HTTP/2 frames to a server. It ignores write errors, because the server may close the
// connection at any time.
type frameClient struct {
	*http2.Framer
	encoder *hpack.Encoder
	block   bytes.Buffer
	// nextStream is the ID of the next call.
	nextStream uint32
}

func newFrameClient(t *testing.T, socket net.Conn) *frameClient {
	t.Helper()
	write(t, socket, http2Start)
	c := &frameClient{Framer: http2.NewFramer(socket, socket), nextStream: 1}
	c.encoder = hpack.NewEncoder(&c.block)
	return c
}

// begin starts health checks without sending their requests. changes adds or replaces headers.
func (c *frameClient) begin(calls int, changes map[string]string) {
	headers := map[string]string{
		":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": "/grpc.health.v1.Health/Check",
		"content-type": "application/grpc", "te": "trailers", "grpc-timeout": "60S", "grpc-encoding": "identity",
	}
	maps.Copy(headers, changes)
	for range calls {
		c.block.Reset()
		// Sorting puts the pseudo-headers first.
		for _, name := range slices.Sorted(maps.Keys(headers)) {
			_ = c.encoder.WriteField(hpack.HeaderField{Name: name, Value: headers[name]})
		}
		_ = c.WriteHeaders(http2.HeadersFrameParam{StreamID: c.nextStream, BlockFragment: c.block.Bytes(), EndHeaders: true})
		c.nextStream += 2
	}
}

// await reads frames until one matches. It reports false if the server closes the connection first.
func (c *frameClient) await(t *testing.T, matches func(http2.Frame) bool) bool {
	t.Helper()
	for {
		frame, err := c.ReadFrame()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal("the server neither responded nor closed the connection")
		}
		if err != nil || matches(frame) {
			return err == nil
		}
	}
}

// isOpen reports whether the server acknowledges a ping.
func (c *frameClient) isOpen(t *testing.T) bool {
	t.Helper()
	_ = c.WritePing(false, [8]byte{})
	return c.await(t, func(f http2.Frame) bool {
		ping, ok := f.(*http2.PingFrame)
		return ok && ping.IsAck()
	})
}

func TestFrames_MalformedCallsCloseAnAnonymousConnection(t *testing.T) {
	long := strings.Repeat("x", 3000)
	withAndWithoutTLS(t, Config{Authenticator: Keys(findKey)}, nil, func(t *testing.T, s *fixture) {
		for name, test := range map[string]struct {
			calls    int
			headers  map[string]string
			wantOpen bool
		}{
			"valid calls":              {100, nil, true},
			"wrong keys":               {100, map[string]string{"authorization": "Bearer " + long}, true},
			"binary headers":           {100, map[string]string{"a-bin": long, "b-bin": long, "c-bin": long}, true},
			"a few browser requests":   {10, map[string]string{":method": "GET", "content-type": "text/html"}, true},
			"an invalid content type":  {1000, map[string]string{"content-type": "x"}, false},
			"an invalid method":        {1000, map[string]string{":method": "GET"}, false},
			"an invalid header name":   {1000, map[string]string{"Uppercase": "x"}, false},
			"a long, invalid timeout":  {1000, map[string]string{"grpc-timeout": long}, false},
			"a long, unknown encoding": {1000, map[string]string{"grpc-encoding": long}, false},
			"a long, unknown path":     {1000, map[string]string{":path": "/x/" + long}, false},
		} {
			c := newFrameClient(t, s.connect(t))
			c.begin(test.calls, test.headers)
			if got := c.isOpen(t); got != test.wantOpen {
				t.Errorf("%s: got open = %t after %d calls, want %t", name, got, test.calls, test.wantOpen)
			}
		}
	})
}

func TestFrames_AClosedConnectionIsLogged(t *testing.T) {
	var out bytes.Buffer
	s := &fixture{Server: New(Config{Log: slog.New(slog.NewTextHandler(&out, nil))})}
	s.addr = serve(t, s.Server)
	c := newFrameClient(t, s.connect(t))
	c.begin(1000, map[string]string{"content-type": "x"})
	if c.isOpen(t) {
		t.Fatal("the connection is still open")
	}
	s.port.wrongProtocol.mu.Lock()
	defer s.port.wrongProtocol.mu.Unlock()
	if got := out.String(); !strings.Contains(got, "from=[127.0.0.1]") || !strings.Contains(got, "malformed") {
		t.Errorf("logged %q, want the client's address and the cause", got)
	}
}

// A proxy may keep one anonymous connection open for days, and pass on a stray request now and then.
func TestFrames_MalformedCallsAreForgottenAfterASecond(t *testing.T) {
	var sent bytes.Buffer
	sent.WriteString(http2.ClientPreface)
	client := &frameClient{Framer: http2.NewFramer(&sent, nil), nextStream: 1}
	client.encoder = hpack.NewEncoder(&client.block)
	const calls = 100
	client.begin(calls, nil)

	// No call reaches admitHeaders, because nothing passes the frames to gRPC.
	r := New(Config{}).port.newFrameReader(&conn{head: sent.Bytes()})
	for i := range calls {
		if i%10 == 0 {
			r.windowStart = r.windowStart.Add(-2 * time.Second)
		}
		if err := r.readFrame(); err != nil {
			t.Fatalf("frame %d at ten calls per second: %v", i, err)
		}
	}
}

// The client reads nothing, so a write by the server stays blocked. The next frame must then wait until shutdown
// closes the connection.
func TestFrames_WaitForABlockedWrite(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client := (&fixture{addr: listener.Addr().String()}).connect(t)
	socket, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	go func() {
		// The write ends with an error when the socket is closed.
		_, _ = socket.Write(make([]byte, 64<<20))
	}()
	if _, err := client.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}

	s := New(Config{})
	s.stop()
	r := s.port.newFrameReader(&conn{raw: socket, head: []byte(http2Start)})
	for _, what := range []string{"the preface", "the settings"} {
		if err := r.readFrame(); err != nil {
			t.Fatalf("read %s: %v", what, err)
		}
	}
	if !isClosed(socket) {
		t.Error("a frame was read during a blocked write, want it to wait until the connection is closed")
	}
}

func TestFrames_TooManySettingsCloseAnAnonymousConnection(t *testing.T) {
	withAndWithoutTLS(t, Config{}, nil, func(t *testing.T, s *fixture) {
		for settings, want := range map[int]bool{maxSettings: true, maxSettings + 1: false} {
			c := newFrameClient(t, s.connect(t))
			_ = c.WriteSettings(slices.Repeat([]http2.Setting{{ID: http2.SettingInitialWindowSize, Val: 1 << 20}}, settings)...)
			if got := c.isOpen(t); got != want {
				t.Errorf("%d settings: got open = %t, want %t", settings, got, want)
			}
		}
	})
}

// A proxy may send the calls of many clients over one connection. One client must not be able to close it.
func TestFrames_MalformedCallsLeaveAnAuthenticatedConnectionOpen(t *testing.T) {
	withAndWithoutTLS(t, Config{Authenticator: Keys(findKey)}, nil, func(t *testing.T, s *fixture) {
		c := newFrameClient(t, s.connect(t))
		c.begin(1, map[string]string{":path": "/grpc.health.v1.Health/Watch", "authorization": "Bearer right"})
		// This is an empty message.
		_ = c.WriteData(1, true, make([]byte, 5))
		if !c.await(t, func(f http2.Frame) bool { return f.Header().Type == http2.FrameData }) {
			t.Fatal("the server closed the connection during an authenticated call")
		}
		c.begin(100, map[string]string{"content-type": "x"})
		if !c.isOpen(t) {
			t.Error("the server closed the connection")
		}
	})
}
