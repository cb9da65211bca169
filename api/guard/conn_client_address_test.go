package guard

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/pemba-authz/pemba/audit"
)

func proxies(t *testing.T, texts ...string) Proxies {
	t.Helper()
	p, err := ParseProxies(texts)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestProxies_FindTheClient(t *testing.T) {
	trusted := proxies(t, "10.0.0.0/8", "fd00::7")
	// A newline separates the lines of the header.
	for header, want := range map[string]string{
		"192.0.2.1":                          "192.0.2.1",
		"6.6.6.6, 192.0.2.1":                 "192.0.2.1",
		"10.0.0.9,192.0.2.1 ,\t10.0.0.2":     "192.0.2.1",
		"6.6.6.6\n192.0.2.1\n10.0.0.2":       "192.0.2.1",
		"garbage\", 192.0.2.1:4711, fd00::7": "192.0.2.1",
		"192.0.2.1, [::ffff:10.0.0.2]:80":    "192.0.2.1",
		"::ffff:192.0.2.1":                   "192.0.2.1",
		"2001:DB8:0::1":                      "2001:db8::1",
		"[2001:db8::1]":                      "2001:db8::1",
		"[2001:db8::1]:4711, [fd00::7%eth0]": "2001:db8::1",
		"fe80::1%<script>":                   "fe80::1",
		"10.0.0.3, 10.0.0.2":                 "10.0.0.3",
		"6.6.6.6, unknown, 10.0.0.2":         "10.0.0.2",
		"6.6.6.6,, 10.0.0.2":                 "10.0.0.2",
		"6.6.6.6, unknown":                   "",
		"6.6.6.6, 192.0.2.1:99999":           "",
		"6.6.6.6\n":                          "",
		"":                                   "",
	} {
		got := ""
		if ip, ok := trusted.client(strings.Split(header, "\n")); ok {
			got = ip.String()
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", header, got, want)
		}
	}
}

func TestParseProxies_RejectsWhatIsAmbiguousOrTrustsEverybody(t *testing.T) {
	for _, text := range []string{"", "proxy.example.com", "10.0.0.1:80", "10.0.0.1/8", "0.0.0.0/0", "::/0", "::ffff:10.0.0.1", "10.0.0.0/33"} {
		if got, err := ParseProxies([]string{text}); err == nil {
			t.Errorf("%q: got %v, want an error", text, got)
		}
	}
}

func TestSource_IsForwardedOnlyByTrustedProxies(t *testing.T) {
	headers := map[string]string{
		"x-forwarded-for": "6.6.6.6, 2001:db8::1", "grpc-metadata-x-forwarded-for": "6.6.6.6", "x-real-ip": "6.6.6.6", "forwarded": "for=6.6.6.6",
	}
	for trusted, want := range map[string]source{"127.0.0.1": {"2001:db8::1", "2001:db8::/64"}, "127.0.0.2": {"127.0.0.1", "127.0.0.1"}} {
		sources := make(chan source, 1)
		note := func(ctx context.Context) { sources <- source{CallerOf(ctx).Address, callOf(ctx).owner.Name} }
		withAllProtocols(t, Config{TrustedProxies: proxies(t, trusted)}, note, func(t *testing.T, s *fixture, send func(request) string) {
			if reason := send(request{headers: headers}); reason != "" {
				t.Fatal(reason)
			}
			// With TLS, the share belongs to the client's certificate.
			if got := <-sources; got.address != want.address || (s.tls == nil && got.network != want.network) {
				t.Errorf("trusting %s: got the address and the share %v, want %v", trusted, got, want)
			}
			// The next request on the same connection has another source.
			if reason := send(request{}); reason != "" {
				t.Fatal(reason)
			}
			if got := <-sources; got.address != "127.0.0.1" || (s.tls == nil && got.network != "127.0.0.1") {
				t.Errorf("trusting %s, without the header: got %v, want the peer", trusted, got)
			}
		})

		rejections := make(chan audit.Rejection, 1)
		config := Config{TrustedProxies: proxies(t, trusted), Authenticator: Keys(findKey), Rejected: func(r audit.Rejection) { rejections <- r }}
		withAllProtocols(t, config, noop, func(t *testing.T, _ *fixture, send func(request) string) {
			if reason := send(request{headers: headers}); reason != "MISSING_KEY" {
				t.Fatalf("got %q, want MISSING_KEY", reason)
			}
			if got := (<-rejections).Address; got != want.address {
				t.Errorf("trusting %s: the refusal has the address %s, want %s", trusted, got, want.address)
			}
		})
	}
}

// A remoteConn is a connection that only has an address.
type remoteConn struct {
	net.Conn
	ip       string
	isClosed atomic.Bool
}

func (c *remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip), Port: 1} }

func (c *remoteConn) Close() error {
	c.isClosed.Store(true)
	return nil
}

func TestConnections_OfTrustedProxiesAreNotAnonymous(t *testing.T) {
	// Of 64 connections, 16 may be anonymous, 8 of them from one address. One caller may have 36.
	table := newConnTable(64, proxies(t, "10.0.0.0/8"), newRejectionLog(discard, ""))
	connect := func(ip string) *remoteConn {
		raw := &remoteConn{ip: ip}
		c := table.add(raw)
		t.Cleanup(func() { table.remove(c) })
		return raw
	}
	var proxied []*remoteConn
	for range 36 {
		proxied = append(proxied, connect("10.0.0.1"))
	}
	// Neither other clients nor additional proxies evict these connections, and both remain subject to their
	// limits.
	for i := range 100 {
		connect(fmt.Sprint("192.0.2.", i))
		connect(fmt.Sprint("10.0.1.", i))
	}
	for i, c := range proxied {
		if c.isClosed.Load() {
			t.Errorf("connection %d of the proxy was closed", i)
		}
	}
	if usage := table.usage(); usage[0].Used != 36 || usage[1].Used != 16 {
		t.Errorf("got %+v, want 36 connections of clients and 16 anonymous ones", usage)
	}
}
