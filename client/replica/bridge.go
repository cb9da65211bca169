package replica

import (
	"context"
	"iter"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/internal/bridge"
)

// Functions that package client does not export.
var (
	copyTenant    = bridge.Copy.(func(*client.Client, context.Context, bridge.CopyRequest) iter.Seq2[bridge.CopyPart, error])
	effectiveRead = bridge.Effective.(func(*client.Client, string, client.Consistency) (string, client.Consistency))
	tokenOf       = bridge.Token.(func(client.Consistency) string)
)

func isExact(c client.Consistency) bool { return c == client.Exactly(tokenOf(c)) }
