package iamfile

import (
	"cmp"
	"fmt"
)

// A Position identifies a line in a file.
type Position struct {
	File string
	Line int
}

func (p Position) String() string { return fmt.Sprintf("%s:%d", p.File, p.Line) }

func (p Position) compare(q Position) int { return cmp.Or(cmp.Compare(p.File, q.File), p.Line-q.Line) }

// An Error describes a problem at one position in a file.
type Error struct {
	Position
	Text string
}

func (e Error) Error() string { return e.Position.String() + ": " + e.Text }

// A Declaration is an entry in a file that describes one resource, user or role.
type Declaration struct {
	Kind *Kind
	Position

	// Path is the entry's name, split at slashes. For a top-level entry, it lists the names of the ancestors,
	// starting with the organization, and then the entry's own name. For a nested entry, it holds only the
	// entry's own name.
	Path []string

	// Fields holds only the fields that the file sets.
	Fields Fields

	// Children holds the nested declarations. A kind is missing if the file has no section for it.
	Children map[*Kind][]*Declaration

	// Members lists the members of a group. It is nil if the file does not manage them.
	Members []Reference

	// Credentials lists the federated credentials of a service account, each as "FEDERATION SUBJECT".
	// It is nil if the file does not manage them.
	Credentials []Reference

	// GroupMapping is the group mapping of a federation. It is nil if the file does not manage it.
	GroupMapping []MappingItem

	// MappingDisabled specifies whether the group mapping is disabled. It is nil if the file omits the
	// setting.
	MappingDisabled *bool

	Bindings []Binding

	// Authoritative lists the roles whose bindings are fully managed by the file. For these roles, any
	// binding that is not in Bindings is revoked.
	Authoritative []Reference

	// AllAuthoritative is true if the file fully manages the bindings of all roles. Any binding that is not
	// in Bindings is revoked.
	AllAuthoritative bool
}

// Name returns the declared name, without the names of its ancestors.
func (d *Declaration) Name() string { return d.Path[len(d.Path)-1] }

// Fields maps field names to values. See Field.Empty for the possible value types.
type Fields map[string]any

// A Reference is a name in a file, with the position at which it appears.
type Reference struct {
	Text string
	Position
}

// A Binding is an access binding as a file declares it.
type Binding struct {
	// Role is the ID of a predefined role or the name of a custom role.
	Role Reference
	// Subject has the form TYPE:NAME.
	Subject Reference
	// ExpiresAt is in Unix nanoseconds. It is 0 if the file gives no expiry.
	ExpiresAt int64
}
