package iamfile

import (
	"cmp"
	"fmt"
)

// Place is a line of a file.
type Place struct {
	File string
	Line int
}

func (p Place) String() string { return fmt.Sprintf("%s:%d", p.File, p.Line) }

func (p Place) compare(q Place) int { return cmp.Or(cmp.Compare(p.File, q.File), p.Line-q.Line) }

// Mistake is something in a file that is wrong.
type Mistake struct {
	Place
	Text string
}

func (m Mistake) Error() string { return m.Place.String() + ": " + m.Text }

// Declaration is what a file says about one thing.
type Declaration struct {
	Kind *Kind
	Place
	Path   []string // names of its parents from the organization on, then its own; just its own below another declaration
	Fields Fields   // those that the file has
	Below  map[*Kind][]*Declaration

	// Members of a group; nil = the file does not list them.
	Members []Mention

	// Credentials of a service account, "FEDERATION SUBJECT"; nil = the file does not list them.
	Credentials []Mention

	Bindings []Binding

	// Other access bindings of these roles are revoked, or those of all roles.
	Authoritative    []Mention
	AllAuthoritative bool
}

// Name returns the name of what is declared.
func (d *Declaration) Name() string { return d.Path[len(d.Path)-1] }

// Fields are fields by name. See Field for their types.
type Fields map[string]any

// Mention is a name and where it is.
type Mention struct {
	Text string
	Place
}

// Binding grants a role, written as its ID or as the name of a custom role.
type Binding struct {
	Role    Mention
	Subject Mention // TYPE:NAME
}
