// Package iamload generates large IAM populations for tests and benchmarks:
// organizations with clouds, folders and resources, users and groups, access
// bindings, and questions about them. Equal plans give equal populations, in
// any order of generation.
package iamload

import (
	"cmp"
	"math/rand/v2"
)

// Plan describes a population. Zero fields mean defaults. All numbers are totals;
// users and groups are spread evenly over organizations, folders over clouds, and
// resources over folders.
type Plan struct {
	Seed              uint64 // default 1
	Organizations     int    // default 10
	Clouds            int    // default 100
	Folders           int    // default 10,000
	Resources         int    // in folders; default 1,000,000
	Bindings          int    // default 1,000,000
	Users             int    // default 100,000: user accounts, service accounts, federated users
	Groups            int    // default 5,000
	Custom            int    // custom roles; default 0
	CustomPermissions int    // permissions of each; default 50

	// Skew is the exponent of the Zipf distribution of roles; default 1.1.
	Skew float64
}

func (p Plan) withDefaults() Plan {
	return Plan{
		Seed:              cmp.Or(p.Seed, 1),
		Organizations:     cmp.Or(p.Organizations, 10),
		Clouds:            cmp.Or(p.Clouds, 100),
		Folders:           cmp.Or(p.Folders, 10_000),
		Resources:         cmp.Or(p.Resources, 1_000_000),
		Bindings:          cmp.Or(p.Bindings, 1_000_000),
		Users:             cmp.Or(p.Users, 100_000),
		Groups:            cmp.Or(p.Groups, 5_000),
		Custom:            p.Custom,
		CustomPermissions: cmp.Or(p.CustomPermissions, 50),
		Skew:              cmp.Or(p.Skew, 1.1),
	}
}

// One in this many bindings has the property.
const (
	groupEvery  = 3  // the subject is a group
	systemEvery = 50 // of the others on a resource itself: the subject is a system group
	aboveEvery  = 10 // on an ancestor of a resource
)

// randomFor returns the random numbers for the n-th thing of a kind.
func (p *Plan) randomFor(kind byte, n int) *rand.Rand {
	return rand.New(rand.NewPCG(p.Seed<<8|uint64(kind), uint64(n)))
}
