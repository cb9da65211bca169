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

// An Error is a mistake in a file.
type Error struct {
	Position
	Text string
}

func (m Error) Error() string { return m.Position.String() + ": " + m.Text }

// A Declaration is the entry of a file that describes one resource, user or role.
type Declaration struct {
	Kind *Kind
	Position

	// Path ends with the declared name. For an entry at the top of a file, it begins with the names of
	// the ancestors, starting at the organization. A nested entry has only its own name.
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

	// MappingDisabled says whether the group mapping is disabled. It is nil if the file does not say.
	MappingDisabled *bool

	Bindings []Binding

	// Authoritative lists the roles for which Bindings is complete. Other access bindings of these
	// roles are revoked.
	Authoritative []Reference

	// AllAuthoritative makes every role authoritative.
	AllAuthoritative bool
}

// Name returns the declared name, without the names of its ancestors.
func (d *Declaration) Name() string { return d.Path[len(d.Path)-1] }

// Fields maps the names of fields to their values. Field lists the possible types.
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
