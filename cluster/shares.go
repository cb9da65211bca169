package cluster

import "github.com/pemba-authz/pemba/store"

// shares says how the store is divided among its owners and among their creators. Only owners with
// data get a share, so that empty and reserved tenants do not reduce the shares of the others.
type shares struct {
	holdings map[store.Owner]store.Holding
	creators map[string]creatorHolding
	// owners counts the owners with data, and activeCreators counts their creators.
	owners, activeCreators int
}

// A creatorHolding sums up the owners that one caller has created.
type creatorHolding struct {
	bytes int64
	// all counts the owners, and withData counts those with data.
	all, withData int
}

func newShares(holdings []store.Holding) *shares {
	s := &shares{holdings: make(map[store.Owner]store.Holding, len(holdings)), creators: map[string]creatorHolding{}}
	for _, h := range holdings {
		s.add(h)
	}
	return s
}

// add adds h.Bytes to the holding of h.Owner. The other fields of h matter only for a new owner.
func (s *shares) add(h store.Holding) {
	bytes := h.Bytes
	known, isKnown := s.holdings[h.Owner]
	if isKnown {
		h = known
		h.Bytes += bytes
	}
	s.holdings[h.Owner] = h
	creator := s.creators[h.Creator]
	creator.bytes += bytes
	if !isKnown {
		creator.all++
	}
	if !isKnown && h.HasData {
		s.owners++
		creator.withData++
		if creator.withData == 1 {
			s.activeCreators++
		}
	}
	s.creators[h.Creator] = creator
}

// A standing compares one owner with the others. Shares are fractions of the store.
type standing struct {
	bytes int64
	// share is an equal share for each owner or, if that is more, an equal part of creatorShare. So
	// a caller that creates many tenants cannot reduce the shares of other callers' tenants to nothing.
	share float64
	// isAlone says that no other owner has data.
	isAlone bool

	// creatorBytes is the memory of all owners with the same creator, and creatorShare is an equal share
	// for each creator. hasSiblings says that there are several such owners.
	creatorBytes int64
	creatorShare float64
	hasSiblings  bool
}

// standingOf returns the standing that the owner of c has once it has data.
func (s *shares) standingOf(c *claim) standing {
	h, isKnown := s.holdings[c.owner]
	if !isKnown {
		h.Creator = c.creator
	}
	creator := s.creators[h.Creator]
	owners, creators := s.owners, s.activeCreators
	if creator.withData == 0 {
		creators++
	}
	if !h.HasData {
		owners++
		creator.withData++
	}
	if !isKnown {
		creator.all++
	}
	creatorShare := 1 / float64(creators)
	return standing{
		bytes: h.Bytes, share: max(1/float64(owners), creatorShare/float64(creator.withData)), isAlone: owners == 1,
		creatorBytes: creator.bytes, creatorShare: creatorShare, hasSiblings: creator.all > 1,
	}
}
