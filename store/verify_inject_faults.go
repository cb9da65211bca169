//go:build faults

package store

// FlipDataBit flips a bit in the expiry of a tenant's newest tuple version, which must have an expiry. The
// tuple then appears to have expired long ago. The index checks cannot detect this corruption.
func (s *Store) FlipDataBit(tenant string) {
	s.withNewestVersion(tenant, func(g *generation, ver *storedVersion) {
		if meta := g.meta(ver); meta.expires != 0 {
			meta.expires ^= 1 << 60
		}
	})
}

// FlipIndexBit corrupts the forward posting of a tenant's newest tuple version by flipping a bit. The version
// must be alone in its tuple set. The data and its hash stay the same.
func (s *Store) FlipIndexBit(tenant string) {
	s.withNewestVersion(tenant, func(g *generation, ver *storedVersion) {
		obj, key := ver.tupleSet(forward)
		p, at := g.objects.at(obj)
		if value := p.tupleSet(at, key); *value < isList {
			store(value, *value^1<<32)
		}
	})
}

// withNewestVersion calls f as the writer, if the tenant exists and has a tuple version.
func (s *Store) withNewestVersion(tenant string, f func(*generation, *storedVersion)) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	ts := s.state.Load().tenant(tenant)
	if ts == nil {
		return
	}
	g := ts.gen.Load()
	if ver := g.versionOrNil(g.versions.len()); ver != nil {
		f(g, ver)
	}
}
