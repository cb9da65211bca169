// Package catalogue defines the kinds of resources, the permissions and the roles of
// the IAM, and what each role grants. It reads them from data (the files in data, or
// an operator's text in the same format) and compiles them to a schema for the
// engine.
package catalogue

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"sync"
)

// A Catalogue is immutable and safe for concurrent use. Callers must not change the
// values that its methods return.
type Catalogue struct {
	number      int
	roles       []*Role // by ID
	roleOf      map[string]*Role
	kinds       []*Kind // by ID
	kindOf      map[string]*Kind
	permissions []string // sorted
	indexOf     map[string]int
	ownersOnly  []string
	scopes      []*Scope // by ID
	scopeOf     map[string]*Scope
	defaults    bits  // permissions of the default scopes
	base        *base // the part of the schema that does not depend on custom roles
}

// A Role is a named set of permissions.
type Role struct {
	ID          string
	Description string
	Includes    []string // IDs of directly included roles, in source order
	Kinds       []string // kinds of resources on which it can be granted, sorted; nil = any
	Permissions []string // all that it grants, including those of included roles, sorted
	Owner       bool     // only subjects with the same role on the resource may grant and revoke it
	Known       bool     // false: the vendor does not document its permissions, so it grants nothing

	holders bits // the role itself and all roles that include it
}

// A Kind is a kind of resource, SERVICE.RESOURCE in the singular.
type Kind struct {
	ID          string
	Permissions string   // prefix of its permissions: SERVICE.RESOURCES
	Parents     []string // kinds of possible parents, in source order; nil = none
	Account     AccountUse
	NodeAccount AccountUse // of a cluster's nodes
}

// A CustomRole is a role that an organization defines.
type CustomRole struct {
	ID          string
	Permissions []string // in any order; permissions that the catalogue lacks grant nothing
}

// Shipped returns the built-in catalogue.
func Shipped() *Catalogue { return shipped() }

var shipped = sync.OnceValue(func() *Catalogue {
	c, err := Parse(ShippedSource())
	if err != nil {
		panic("the shipped " + err.Error()) // a test parses it
	}
	return c
})

// Number returns the number of a built-in catalogue, and 0 for one that an operator wrote.
func (c *Catalogue) Number() int { return c.number }

// digestOf returns the SHA-256 of a text, in hex.
func digestOf(source []byte) string {
	sum := sha256.Sum256(source)
	return hex.EncodeToString(sum[:])
}

func (c *Catalogue) Role(id string) (*Role, bool) {
	r, ok := c.roleOf[id]
	return r, ok
}

// Roles returns all roles, sorted by ID.
func (c *Catalogue) Roles() []*Role { return c.roles }

// HasPermission reports whether the catalogue has a permission.
func (c *Catalogue) HasPermission(p string) bool {
	_, ok := c.indexOf[p]
	return ok
}

// Permissions returns all permissions, sorted.
func (c *Catalogue) Permissions() []string { return c.permissions }

func (c *Catalogue) Kind(id string) (*Kind, bool) {
	k, ok := c.kindOf[id]
	return k, ok
}

// Kinds returns all kinds, sorted by ID.
func (c *Catalogue) Kinds() []*Kind { return c.kinds }

// Has reports whether r grants p.
func (r *Role) Has(p string) bool {
	_, ok := slices.BinarySearch(r.Permissions, p)
	return ok
}

// AllowedOn reports whether r can be granted on a resource of this kind.
func (r *Role) AllowedOn(kind string) bool {
	if r.Kinds == nil {
		return true
	}
	_, ok := slices.BinarySearch(r.Kinds, kind)
	return ok
}

// OwnersOnly returns the permissions that only owners' roles have, sorted.
func (c *Catalogue) OwnersOnly() []string { return c.ownersOnly }

// findOwnersOnly computes the result of OwnersOnly.
func (c *Catalogue) findOwnersOnly() {
	for i, holders := range c.holdersOf() {
		only := holders != nil
		for r := range holders.all() {
			only = only && c.roles[r].Owner
		}
		if only {
			c.ownersOnly = append(c.ownersOnly, c.permissions[i])
		}
	}
}
