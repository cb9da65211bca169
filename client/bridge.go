package client

import "github.com/pemba-authz/pemba/client/internal/bridge"

func init() {
	bridge.Copy = (*Client).copyTenant
	bridge.Effective = (*Client).effective
	bridge.Token = func(c Consistency) string { return c.token }
}
