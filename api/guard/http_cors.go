package guard

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/rs/cors"
)

// CheckOrigin returns an error if origin is not valid in Config.CORSAllowedOrigins.
func CheckOrigin(origin string) error {
	err := new(http.CrossOriginProtection).AddTrustedOrigin(origin)
	if err != nil || strings.Contains(origin, "*") {
		return fmt.Errorf("%q: expected the origin of one web application, such as https://app.example.com", origin)
	}
	return nil
}

// allowOrigins makes the guard accept requests from web pages with the given origins, and sends the CORS
// headers that browsers need for them. It panics if an origin or the public URL is invalid.
func (s *Server) allowOrigins(origins []string) {
	s.origins = new(http.CrossOriginProtection)
	// Trust the public origin explicitly. A proxy may rewrite the Host header, in which case the server would
	// not recognize that origin as its own.
	if u := s.PublicURL; u != nil {
		if err := s.origins.AddTrustedOrigin(u.Scheme + "://" + u.Host); err != nil {
			panic(err)
		}
	}
	if len(origins) == 0 {
		return
	}
	for _, origin := range origins {
		if err := s.origins.AddTrustedOrigin(origin); err != nil {
			panic(err)
		}
	}
	s.http.Handler = cors.New(cors.Options{
		AllowedOrigins: origins,
		AllowedMethods: []string{"GET", "POST", "PUT", "PATCH", "DELETE"},
		AllowedHeaders: []string{"*"},
		ExposedHeaders: []string{
			"Grpc-Status", "Grpc-Message", "Grpc-Status-Details-Bin", CorrelationHeader, "Pemba-Consistency-Token", "Pemba-Truncated",
			"Openfga-Authorization-Model-Id", "Retry-After",
		},
		MaxAge: 3600, // seconds
	}).Handler(s.http.Handler)
}
