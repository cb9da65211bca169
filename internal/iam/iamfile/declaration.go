package iamfile

import (
	"cmp"
	"fmt"
)

// Position is a line of a file.
type Position struct {
	File string
	Line int
}

func (p Position) String() string { return fmt.Sprintf("%s:%d", p.File, p.Line) }

func (p Position) compare(q Position) int { return cmp.Or(cmp.Compare(p.File, q.File), p.Line-q.Line) }

// Error is something in a file that is wrong.
type Error struct {
	Position
	Text string
}

func (m Error) Error() string { return m.Position.String() + ": " + m.Text }

// Declaration is what a file says about one thing.
type Declaration struct {
	Kind *Kind
	Position
	Path   []string // names of its parents from the organization on, then its own; just its own below another declaration
	Fields Fields   // those that the file has
	Below  map[*Kind][]*Declaration

	// Members of a group; nil = the file does not list them.
	Members []Reference

	// Credentials of a service account, "FEDERATION SUBJECT"; nil = the file does not list them.
	Credentials []Reference

	// GroupMapping of a federation; nil = the file does not list it.
	GroupMapping    []MappingItem
	MappingDisabled *bool // nil = the file does not say

	Bindings []Binding

	// Other access bindings of these roles are revoked, or those of all roles.
	Authoritative    []Reference
	AllAuthoritative bool
}

// Name returns the name of what is declared.
func (d *Declaration) Name() string { return d.Path[len(d.Path)-1] }

// Fields are fields by name. See Field for their types.
type Fields map[string]any

// Reference is a name and where it is.
type Reference struct {
	Text string
	Position
}

// Binding grants a role, written as its ID or as the name of a custom role.
type Binding struct {
	Role    Reference
	Subject Reference // TYPE:NAME
}
