package disk

import "slices"

// A BootstrapPlan describes a cluster that several fresh nodes, the initial members, create together.
//
// The initial member with the lowest ID is the proposer. It asks each initial member to promise, durably,
// that it will follow this plan and create no other cluster. Once all have promised, the proposer alone
// bootstraps the cluster. See cluster/join_bootstrap.go for an example.
type BootstrapPlan struct {
	// Cluster is the UUID of the new cluster.
	Cluster string `json:"cluster"`
	// Ballot is the version number of the plan. A plan with a higher ballot replaces an earlier plan of the
	// same proposer.
	Ballot uint64 `json:"ballot"`
	// InitialMembers is sorted by ID, so the proposer comes first.
	InitialMembers []InitialMember `json:"founders"`
}

// InitialMember is one of the initial members of a cluster.
type InitialMember struct {
	ID    string `json:"id"`
	Disk  string `json:"disk"`
	Addr  string `json:"addr"` // address of the node port
	Level int    `json:"level"`
}

// Equal reports whether p and q are the same ballot of the same plan.
func (p *BootstrapPlan) Equal(q *BootstrapPlan) bool {
	return p.Cluster == q.Cluster && p.Ballot == q.Ballot && slices.Equal(p.InitialMembers, q.InitialMembers)
}

// Replaces reports whether p is a later ballot of plan q, from the same proposer. If so, a node can safely
// drop its promise to follow q. Only the proposer can bootstrap q, and by proposing p it has given up q.
func (p *BootstrapPlan) Replaces(q *BootstrapPlan) bool {
	return p.Cluster == q.Cluster && p.Ballot > q.Ballot && p.InitialMembers[0].Disk == q.InitialMembers[0].Disk
}

// HasInitialMember reports whether p has an initial member with the given ID.
func (p *BootstrapPlan) HasInitialMember(id string) bool {
	return slices.ContainsFunc(p.InitialMembers, func(f InitialMember) bool { return f.ID == id })
}
