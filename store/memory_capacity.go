package store

// A fraction of each tenant's capacity for tuple versions, 1/reservedShare, is reserved for writes that
// revoke access. The reserve exists because revoking access can require a new tuple, such as a ban.
const reservedShare = 64

// softLimit returns a tenant's capacity for tuple versions, not counting the reserve for writes that revoke
// access.
func (o *Options) softLimit() int { return o.MaxVersions - o.MaxVersions/reservedShare }

// creations returns the largest number of tuple versions that c can create. A deletion creates no
// version, because it only marks an existing version as deleted.
func (c *Command) creations() int {
	n := 0
	for i := range c.Updates {
		if c.Updates[i].Op != OpDelete {
			n++
		}
	}
	return n
}

// hasCapacity reports whether the tenant has capacity for the tuple versions that c creates. A write that
// creates no versions always fits. Only a write that revokes access may use the tenant's reserve.
func (a *applier) hasCapacity(g *generation, c *Command) bool {
	n := c.creations()
	versions := g.retainedVersions() + n
	return n == 0 || versions <= a.store.opts.softLimit() || (c.Revokes && versions <= a.store.opts.MaxVersions)
}
