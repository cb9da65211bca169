package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

var (
	// headerName matches the lowercase names that are valid in both HTTP and gRPC.
	headerName  = regexp.MustCompile(`^[0-9a-z_.-]+$`)
	headerValue = regexp.MustCompile(`^[ -~]+$`)

	// protocolHeaders lists the headers that users may not set. The transport controls them, and would ignore
	// a custom value or fail.
	protocolHeaders = []string{"connection", "content-length", "content-type", "te", "transfer-encoding", "user-agent"}
)

// A sourceHeader is the value of a custom header. It is safe for concurrent use.
type sourceHeader struct {
	// file is the file that holds the value, or "" if the value was given directly.
	file string

	// mu guards the fields below.
	mu     sync.Mutex
	value  string
	readAt time.Time
}

// sourceHeaders maps the lowercase names of custom headers to their values.
type sourceHeaders map[string]*sourceHeader

// parseSourceHeaders parses lines of the form "NAME: VALUE" or "NAME: @FILE". Its errors never quote a value, which may be a secret.
func parseSourceHeaders(lines []string) (sourceHeaders, error) {
	headers := sourceHeaders{}
	for _, line := range lines {
		name, value, hasValue := strings.Cut(line, ":")
		name = strings.ToLower(name)
		switch {
		case !hasValue || !headerName.MatchString(name):
			return nil, errors.New(`expected "NAME: VALUE" or "NAME: @FILE", where NAME has only letters, digits, '-', '_' and '.'`)
		case headers[name] != nil:
			return nil, fmt.Errorf("the header %s is repeated; join its values with commas", name)
		case slices.Contains(protocolHeaders, name) || strings.HasPrefix(name, "grpc-"):
			return nil, fmt.Errorf("the header %s cannot be changed", name)
		}
		h := &sourceHeader{value: strings.TrimSpace(value)}
		if file, isFile := strings.CutPrefix(h.value, "@"); isFile {
			data, err := system.ReadFile(file)
			if err != nil {
				return nil, fmt.Errorf("read the value of %s: %w", name, err)
			}
			h = &sourceHeader{file: file, value: strings.TrimSpace(string(data))}
		}
		if !headerValue.MatchString(h.value) {
			return nil, fmt.Errorf("the value of %s must be one nonempty line of printable ASCII", name)
		}
		headers[name] = h
	}
	return headers, nil
}

// current returns the header's value. If the value comes from a file, current rereads the file periodically,
// because a gateway's token can expire during a long migration. While the file is missing or invalid, it
// returns the last valid value.
func (h *sourceHeader) current() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.file != "" && time.Since(h.readAt) >= rereadInterval && IsRegularFile(h.file) {
		h.readAt = time.Now()
		data, err := system.ReadFile(h.file)
		if value := strings.TrimSpace(string(data)); err == nil && headerValue.MatchString(value) {
			h.value = value
		}
	}
	return h.value
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (s sourceHeaders) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	values := make(map[string]string, len(s))
	for name, h := range s {
		values[name] = h.current()
	}
	return values, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials. It returns false because SourceFlags
// does its own check for insecure connections.
func (sourceHeaders) RequireTransportSecurity() bool { return false }

// A headerTransport adds custom headers to HTTP requests.
type headerTransport struct {
	next    http.RoundTripper
	headers sourceHeaders
}

func (t headerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	for name, h := range t.headers {
		if name == "host" {
			r.Host = h.current()
		} else {
			r.Header.Set(name, h.current())
		}
	}
	return t.next.RoundTrip(r)
}

func (t headerTransport) CloseIdleConnections() {
	(&http.Client{Transport: t.next}).CloseIdleConnections()
}
