package cli

import (
	"net/http"
	"strings"

	"github.com/pemba-authz/pemba/internal/clienttls"
)

// UserAgent returns the name and the version that the CLI sends with its requests.
func UserAgent() string { return "pemba/" + VersionText() }

// A userAgentTransport appends pemba's name and version to the User-Agent header of each HTTP request.
type userAgentTransport struct{ clienttls.Transport }

func (t userAgentTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("User-Agent", strings.TrimSpace(r.UserAgent()+" "+UserAgent()))
	return t.Transport.RoundTrip(r)
}
