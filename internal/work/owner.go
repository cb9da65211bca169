// Package work divides a node among the owners of requests: its processors by the time that they have
// used, and everything else by one rule. See DESIGN.md.
package work

import "errors"

// An Owner is the party that work and memory are charged to. The zero value is the server itself.
type Owner struct {
	// Kind is KindTenant, KindOrganization, or a word for a party that is neither, such as "key".
	Kind string
	Name string
	// Caller, if set, names one of the owner's credentials or subjects. Only the guard sets it.
	Caller string
}

// These are the kinds of owners that many credentials can share.
const (
	KindTenant       = "tenant"
	KindOrganization = "organization"
)

// Tenant returns the owner of the work for a tenant.
func Tenant(name string) Owner { return Owner{Kind: KindTenant, Name: name} }

// Organization returns the owner of the work for an organization of the IAM.
func Organization(id string) Owner { return Owner{Kind: KindOrganization, Name: id} }

// Whole returns o without its caller.
func (o Owner) Whole() Owner { return Owner{Kind: o.Kind, Name: o.Name} }

// String returns the kind and the name, such as "tenant shop".
func (o Owner) String() string {
	if o == (Owner{}) {
		return "the server"
	}
	if o.Caller != "" {
		return "caller " + o.Caller + " of " + o.Whole().String()
	}
	return o.Kind + " " + o.Name
}

// ErrExpensive is the error of a task that needs a slot although its caller wants only cheap answers.
var ErrExpensive = errors.New("the work is expensive")
