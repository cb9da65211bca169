package guard

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/rs/cors"
)

// CheckOrigin returns an error if Config.AllowOrigins may not contain origin.
func CheckOrigin(origin string) error {
	err := new(http.CrossOriginProtection).AddTrustedOrigin(origin)
	if err != nil || strings.Contains(origin, "*") {
		return fmt.Errorf("%q: expected the origin of one web application, such as https://app.example.com", origin)
	}
	return nil
}

// allowOrigins lets the guard and browsers accept requests of web pages with these origins.
func (s *Server) allowOrigins(origins []string) {
	s.origins = new(http.CrossOriginProtection)
	if u := s.PublicURL; u != nil { // a proxy may change the Host header
		if err := s.origins.AddTrustedOrigin(u.Scheme + "://" + u.Host); err != nil {
			panic(err) // see Config
		}
	}
	if len(origins) == 0 {
		return // without CORS headers
	}
	for _, origin := range origins {
		if err := s.origins.AddTrustedOrigin(origin); err != nil {
			panic(err) // see Config
		}
	}
	s.http.Handler = cors.New(cors.Options{
		AllowedOrigins: origins, AllowedMethods: []string{"GET", "POST", "PUT", "PATCH", "DELETE"}, AllowedHeaders: []string{"*"},
		ExposedHeaders: []string{"Grpc-Status", "Grpc-Message", "Grpc-Status-Details-Bin", "X-Request-Id", "Pemba-Consistency-Token", "Pemba-Truncated", "Openfga-Authorization-Model-Id", "Retry-After"},
		MaxAge:         3600, // seconds
	}).Handler(s.http.Handler)
}
