// Package iamload generates large IAM data sets for tests and benchmarks. A data set has
// organizations, clouds, folders, resources, users, groups and access bindings, and comes with
// questions about them. The same plan always produces the same data.
//
// This package is not part of the supported API and may change in any version.
package iamload

import (
	"cmp"
	"math/rand/v2"
)

// A Plan describes the size of a data set. All numbers are totals. Users and groups are spread
// evenly over the organizations, folders over the clouds, and resources over the folders.
type Plan struct {
	Seed          uint64 // default 1
	Organizations int    // default 10
	Clouds        int    // default 100
	Folders       int    // default 10,000
	Resources     int    // default 1,000,000
	Bindings      int    // default 1,000,000
	Groups        int    // default 5,000

	// Users counts user accounts, service accounts and federated users. The default is 100,000.
	Users int
	// Skew is the exponent of the Zipf distribution from which roles are drawn. The default is 1.1.
	Skew float64
}

func (p Plan) withDefaults() Plan {
	return Plan{
		Seed:          cmp.Or(p.Seed, 1),
		Organizations: cmp.Or(p.Organizations, 10),
		Clouds:        cmp.Or(p.Clouds, 100),
		Folders:       cmp.Or(p.Folders, 10_000),
		Resources:     cmp.Or(p.Resources, 1_000_000),
		Bindings:      cmp.Or(p.Bindings, 1_000_000),
		Users:         cmp.Or(p.Users, 100_000),
		Groups:        cmp.Or(p.Groups, 5_000),
		Skew:          cmp.Or(p.Skew, 1.1),
	}
}

const (
	// One in groupEvery bindings grants its role to a group.
	groupEvery = 3
	// One in systemEvery of the remaining bindings on single resources grants its role to a system
	// group, such as all authenticated users.
	systemEvery = 50
	// One in aboveEvery bindings is on a folder, a cloud or an organization.
	aboveEvery = 10
)

// randomFor returns the random source for the n-th item of a kind, such as 'b' for bindings. Each
// item has its own source, so items can be generated in any order.
func (p *Plan) randomFor(kind byte, n int) *rand.Rand {
	return rand.New(rand.NewPCG(p.Seed<<8|uint64(kind), uint64(n)))
}
