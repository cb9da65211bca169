// Package work charges processor time to the owner of a request, and divides the processors among
// owners by the time that they have used. See DESIGN.md.
package work

import (
	"errors"
	"fmt"
)

// An Owner is the party that work is charged to. The zero value is the server itself.
type Owner struct {
	// Kind is KindTenant, KindOrganization, or a word for a party that is neither, such as "caller".
	Kind string
	Name string
}

// These are the kinds of owners that many credentials can share.
const (
	KindTenant       = "tenant"
	KindOrganization = "organization"
)

// Tenant returns the owner of the work for a tenant.
func Tenant(name string) Owner { return Owner{KindTenant, name} }

// String returns the kind and the name, such as "tenant shop".
func (o Owner) String() string {
	if o == (Owner{}) {
		return "the server"
	}
	return o.Kind + " " + o.Name
}

// ErrExpensive is the error of a task that needs a slot although its caller wants only cheap answers.
var ErrExpensive = errors.New("the work is expensive")

// An OverloadError refuses a task because MaxWaiting tasks wait for a slot, and its owner has the most
// of them.
type OverloadError struct {
	Owner Owner
	// Waiting is the number of the owner's tasks that wait.
	Waiting int
}

func (e *OverloadError) Error() string {
	return fmt.Sprintf("%s has %d of the %d expensive requests that may wait for a processor on this node", e.Owner, e.Waiting, MaxWaiting)
}
