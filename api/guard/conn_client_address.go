package guard

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/grpc/metadata"
)

// forwardedForHeader is the header that lists the addresses a request has passed through. Each proxy appends
// its client's address.
const forwardedForHeader = "x-forwarded-for"

// A source is the network address that a connection or a request comes from.
type source struct {
	// address is the IP address, without a port.
	address string
	// network identifies an anonymous client for the purpose of limits. For IPv4, it is the address. For
	// IPv6, it is the /64 prefix, because one machine can use any address in that prefix.
	network string
}

func sourceOf(ip netip.Addr) source {
	address := ip.String()
	if ip.Is4() || ip.IsLoopback() {
		return source{address: address, network: address}
	}
	return source{address: address, network: netip.PrefixFrom(ip, 64).Masked().String()}
}

// source returns the address of the request's client. This is the connection's peer, unless the peer is a
// trusted proxy that sent an X-Forwarded-For header.
func (c *call) source() source {
	if !c.conn.isProxy {
		return c.conn.peer
	}
	// Read the header from the original HTTP request. The gRPC metadata that is derived from it can be
	// spoofed with headers such as Grpc-Metadata-X-Forwarded-For.
	request := c
	if c.protocol.isInner() {
		request = c.outer
	}
	ip, ok := c.server.TrustedProxies.client(metadata.ValueFromIncomingContext(request, forwardedForHeader))
	if !ok {
		return c.conn.peer
	}
	return sourceOf(ip)
}

// Proxies lists the networks of the proxies whose X-Forwarded-For header is trusted.
type Proxies []netip.Prefix

// ParseProxies parses IP addresses and networks, such as "10.0.0.7" and "2001:db8::/48". Its error
// begins with the invalid text.
func ParseProxies(texts []string) (Proxies, error) {
	var proxies Proxies
	for _, text := range texts {
		network, err := parseNetwork(strings.TrimSpace(text))
		switch {
		case err != nil || network.Addr().Is4In6():
			return nil, fmt.Errorf("%q: expected an IP address or a network, for example 10.0.0.7 or 10.0.1.0/24", text)
		case network.Bits() == 0:
			return nil, fmt.Errorf("%q: every client could then choose its own address; name only the addresses of the proxies", text)
		case network != network.Masked():
			return nil, fmt.Errorf("%q: write %s for the address, or %s for the whole network", text, network.Addr(), network.Masked())
		}
		proxies = append(proxies, network)
	}
	return proxies, nil
}

// parseNetwork parses a CIDR prefix or a single IP address. An address becomes a prefix that contains only
// that address.
func parseNetwork(text string) (netip.Prefix, error) {
	ip, err := netip.ParseAddr(text)
	if err != nil {
		return netip.ParsePrefix(text)
	}
	return ip.Prefix(ip.BitLen())
}

func (p Proxies) contains(ip netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(ip) })
}

// peer returns the source for the remote address a, and reports whether a is a trusted proxy.
func (p Proxies) peer(a net.Addr) (s source, isProxy bool) {
	text := a.String()
	ip, ok := parseHop(text)
	if !ok {
		return source{address: text, network: text}, false
	}
	return sourceOf(ip), p.contains(ip)
}

// client finds the client's address in the lines of an X-Forwarded-For header. It scans from right to left
// and returns the first address that is not a trusted proxy. Entries further left are ignored, because the
// client could have forged them.
//
// The scan also stops at an entry that is not an address. If every address scanned is a trusted proxy, client
// returns the leftmost one. It returns false if it finds no address at all.
func (p Proxies) client(lines []string) (client netip.Addr, ok bool) {
	for rest := strings.Join(lines, ","); rest != ""; {
		comma := strings.LastIndexByte(rest, ',')
		ip, isAddress := parseHop(strings.Trim(rest[comma+1:], " \t"))
		if !isAddress {
			break
		}
		client = ip
		if !p.contains(ip) {
			break
		}
		rest = rest[:max(comma, 0)]
	}
	return client, client.IsValid()
}

// parseHop parses an IP address, which may have a port or brackets. The result has no zone, and an IPv4
// address is never mapped to IPv6.
func parseHop(text string) (netip.Addr, bool) {
	if withPort, err := netip.ParseAddrPort(text); err == nil {
		return withPort.Addr().WithZone("").Unmap(), true
	}
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		text = text[1 : len(text)-1]
	}
	ip, err := netip.ParseAddr(text)
	return ip.WithZone("").Unmap(), err == nil
}
