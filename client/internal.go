package client

// Internal holds the operations of a Client that only pemba's own replica, edge and CLI need. It is exported because
// they live in another Go module. Applications should not use it: it may change in any version.
type Internal struct{ client *Client }

// InternalOf returns the internal operations of c.
func InternalOf(c *Client) Internal { return Internal{c} }

// PreferNext makes calls try the next server of Config.Addrs first. Use it to get the answer of another
// server, for example if this one reports that it has no leader.
func (in Internal) PreferNext() {
	c := in.client
	c.start.Store((c.start.Load() + 1) % uint32(len(c.pool.Servers)))
}
