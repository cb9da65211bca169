package iam

import (
	"log/slog"

	"github.com/pemba-authz/pemba/internal/api/guard"
	core "github.com/pemba-authz/pemba/internal/iam"
)

// Config configures the services.
type Config struct {
	// Service is the IAM layer. Required.
	Service *core.Service

	// Address is the HOST:PORT that ApiEndpointService returns for all services. "" = the one that
	// each request has used.
	Address string

	// Log is for errors that clients must not see. nil = slog.Default().
	Log *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.Log == nil {
		c.Log = slog.Default()
	}
	return c
}

// A Mounted service can be registered with a guard.Server.
type Mounted = guard.Service
