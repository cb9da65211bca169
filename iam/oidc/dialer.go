package oidc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	fetchTimeout = 5 * time.Second
	maxReply     = 1 << 20 // bytes
	maxRedirects = 3
)

// newClient returns an HTTP client for requests to issuers. The client connects only to public addresses and
// to the allowed hosts. It checks the address of every connection after name resolution, so neither DNS nor
// a redirect can get around the rule. It ignores proxy environment variables, because a proxy would resolve
// names itself.
//
// The client for a TrustedIssuer connects to any address, and uses HTTPS_PROXY. It never sends plain HTTP
// through a proxy, which could replace the keys.
func newClient(allowed []string, isTrusted bool) *http.Client {
	public := &net.Dialer{
		Timeout: fetchTimeout,
		Control: func(_, address string, _ syscall.RawConn) error {
			return requirePublic(address)
		},
	}
	unrestricted := &net.Dialer{Timeout: fetchTimeout}

	return &http.Client{
		Timeout: fetchTimeout,
		Transport: &http.Transport{
			Proxy: func(r *http.Request) (*url.URL, error) {
				if !isTrusted || r.URL.Scheme != "https" {
					return nil, nil
				}
				return http.ProxyFromEnvironment(r)
			},
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				host, port, err := net.SplitHostPort(address)
				if err != nil {
					return nil, err
				}
				if isTrusted || isAllowed(allowed, host, port) {
					return unrestricted.DialContext(ctx, network, address)
				}
				return public.DialContext(ctx, network, address)
			},
			ForceAttemptHTTP2:      true,
			MaxIdleConnsPerHost:    1,
			IdleConnTimeout:        fetchTimeout,
			TLSHandshakeTimeout:    fetchTimeout,
			MaxResponseHeaderBytes: 64 << 10,
		},
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if len(via) > maxRedirects {
				return errors.New("too many redirects")
			}
			return checkURL(r, allowed)
		},
	}
}

// checkURL returns an error unless r uses HTTPS. The allowed hosts may also use plain HTTP.
func checkURL(r *http.Request, allowed []string) error {
	if r.URL.Hostname() == "" {
		return fmt.Errorf("%q has no host", r.URL.Redacted())
	}
	if r.URL.Scheme == "https" || (r.URL.Scheme == "http" && isAllowed(allowed, r.URL.Hostname(), cmp.Or(r.URL.Port(), "80"))) {
		return nil
	}
	return fmt.Errorf("%s: only HTTPS is allowed", r.URL.Redacted())
}

// isAllowed reports whether the list contains either host or host:port.
func isAllowed(allowed []string, host, port string) bool {
	return slices.ContainsFunc(allowed, func(a string) bool {
		return strings.EqualFold(a, host) || strings.EqualFold(a, net.JoinHostPort(host, port))
	})
}

// specialPurposeRanges lists non-public address ranges that netip.Addr's IsGlobalUnicast and IsPrivate
// methods do not detect. They come from the IANA IPv4 and IPv6 special-purpose address registries.
var specialPurposeRanges = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("192.0.0.0/24"),
	netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("192.88.99.0/24"), netip.MustParsePrefix("198.18.0.0/15"),
	netip.MustParsePrefix("198.51.100.0/24"), netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix("240.0.0.0/4"),
	netip.MustParsePrefix("64:ff9b::/96"), netip.MustParsePrefix("64:ff9b:1::/48"), netip.MustParsePrefix("100::/64"),
	netip.MustParsePrefix("2001::/23"), netip.MustParsePrefix("2001:db8::/32"), netip.MustParsePrefix("2002::/16"),
	netip.MustParsePrefix("3fff::/20"), netip.MustParsePrefix("5f00::/16"), netip.MustParsePrefix("fec0::/10"),
}

// requirePublic returns an error unless the given IP:PORT address is on the public Internet.
func requirePublic(address string) error {
	addrPort, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	ip := addrPort.Addr().Unmap()
	if !ip.IsGlobalUnicast() || ip.IsPrivate() || slices.ContainsFunc(specialPurposeRanges, func(p netip.Prefix) bool { return p.Contains(ip) }) {
		return fmt.Errorf("%s is not a public address; allow the issuer's host if this is intended", ip)
	}
	return nil
}
