package server

import "testing"

func TestPublicURL_NamesTheConsoleAndTheEndpoints(t *testing.T) {
	for _, c := range []struct{ url, console, addr string }{
		{"", "http://127.0.0.1:1/console/", ""},
		{"https://Pemba.example.com", "https://pemba.example.com/console/", "pemba.example.com:443"},
		{"https://example.com:443/authz/", "https://example.com/authz/console/", "example.com:443"},
		{"http://[2001:db8::1]:8080/", "http://[2001:db8::1]:8080/console/", "[2001:db8::1]:8080"},
	} {
		s := &Server{config: Config{PublicURL: c.url, AllowUnauthenticated: true}.withDefaults(), addr: "127.0.0.1:1"}
		if err := s.config.validate(); err != nil || s.ConsoleURL() != c.console || s.publicAddr() != c.addr {
			t.Errorf("%q: %s, %s, %v", c.url, s.ConsoleURL(), s.publicAddr(), err)
		}
	}
	for _, url := range []string{
		"example.com", "example.com:443", "grpc://example.com:1", "https://", "https://:443", "https://example.com:0", "https://example.com:65536",
		"https://ann:secret@example.com", "https://example.com?", "https://example.com/#x", "https://*.example.com", "https://a b",
	} {
		if config := (Config{PublicURL: url, AllowUnauthenticated: true}).withDefaults(); config.validate() == nil {
			t.Errorf("%q is accepted", url)
		}
	}
}
