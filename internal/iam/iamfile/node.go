package iamfile

import (
	"maps"
	"slices"
	"strings"
)

// Node is one thing of the IAM: on the server, or only declared by a file.
type Node struct {
	Kind   *Kind // nil = the root, which contains the organizations
	Name   string
	Parent *Node
	ID     string       // "" = it does not exist yet
	Now    Fields       // its fields on the server; those that are not set may be missing
	Want   *Declaration // nil = no file declares it

	// Deleting says that its deletion is scheduled.
	Deleting bool

	below map[*Kind][]*Node          // read from the server, and those that are only declared
	read  map[*Kind]bool             // whether the server's nodes are in below
	names map[*Kind]map[string]*Node // the same by name
}

// add adds a node below n.
func (n *Node) add(c *Node) {
	if n.names == nil {
		n.below, n.names = map[*Kind][]*Node{}, map[*Kind]map[string]*Node{}
	}
	if n.names[c.Kind] == nil {
		n.names[c.Kind] = map[string]*Node{}
	}
	c.Parent = n
	n.below[c.Kind] = append(n.below[c.Kind], c)
	n.names[c.Kind][n.comparable(c.Kind, c.Name)] = c
}

// comparable returns the form of a name in n that is compared.
func (n *Node) comparable(k *Kind, name string) string {
	if k == FederatedUser && n.Is("ignore_case") {
		return strings.ToLower(name)
	}
	return name
}

// Path returns the names of its parents and its own, separated by "/".
func (n *Node) Path() string {
	if n.Parent == nil || n.Parent.Kind == nil {
		return n.Name
	}
	return n.Parent.Path() + "/" + n.Name
}

func (n *Node) String() string { return n.Kind.Noun + " " + n.Path() }

// above returns the node or the nearest parent that is of a kind, nil = none.
func (n *Node) above(k *Kind) *Node {
	for n != nil && n.Kind != k {
		n = n.Parent
	}
	return n
}

// isIn reports whether n is top or below it.
func (n *Node) isIn(top *Node) bool {
	for n != nil && n != top {
		n = n.Parent
	}
	return n != nil
}

// Text returns the value that a text field will have: that of the file or, if it has none, the
// present one.
func (n *Node) Text(field string) string { return value[string](n, field) }

// Is is Text for a field that is true or false.
func (n *Node) Is(field string) bool { return value[bool](n, field) }

// List is Text for a list.
func (n *Node) List(field string) []string { return value[[]string](n, field) }

// Map is Text for labels and the like.
func (n *Node) Map(field string) map[string]string { return value[map[string]string](n, field) }

func value[T any](n *Node, field string) T {
	if n.Want != nil {
		if v, ok := n.Want.Fields[field].(T); ok {
			return v
		}
	}
	v, _ := n.Now[field].(T)
	return v
}

// Subject is a subject of access bindings or a member of a group.
type Subject struct {
	Type string
	Node *Node  // the user, account or group; of type system: the organization or federation
	Raw  string // ID, if Node is nil: a public group, or a subject that the caller does not see
}

// ID returns the subject's ID, "" = it does not exist yet.
func (s Subject) ID() string {
	switch {
	case s.Node == nil || s.Node.ID == "":
		return s.Raw
	case s.Type == systemType:
		return "group:" + s.Node.Kind.Noun + ":" + s.Node.ID + ":users"
	}
	return s.Node.ID
}

// key returns TYPE:ID, or TYPE:PATH if there is no ID yet.
func (s Subject) key() string {
	if id := s.ID(); id != "" {
		return s.Type + ":" + id
	}
	return s.Type + ":" + s.Node.Path()
}

const systemType = "system"

var subjectTypes = map[*Kind]string{User: "userAccount", FederatedUser: "federatedUser", Account: "serviceAccount", Group: "group"}

// textIn writes the subject as a file does in declarations below a node.
func (s Subject) textIn(at *Node) string {
	n := s.Node
	if n == nil {
		return s.Type + ":" + s.Raw
	}
	name := n.Name
	switch {
	case s.Type == systemType:
		return "system:group:" + n.Kind.Noun + ":" + name + ":users"
	case n.Kind == FederatedUser:
		name = n.Parent.Name + "/" + name
	case n.Kind == Account && n.above(Cloud) != at.above(Cloud):
		name = n.above(Cloud).Name + "/" + name
	}
	return s.Type + ":" + name
}

// GrantedRole is a predefined role or a custom one.
type GrantedRole struct {
	ID   string // of a predefined role, or one that the caller does not see
	Node *Node  // the custom role
}

// RoleID returns the role's ID, "" = it does not exist yet.
func (r GrantedRole) RoleID() string {
	if r.Node != nil {
		return r.Node.ID
	}
	return r.ID
}

func (r GrantedRole) String() string {
	if r.Node != nil {
		return r.Node.Name
	}
	return r.ID
}

// Grant is an access binding.
type Grant struct {
	Role    GrantedRole
	Subject Subject
}

func (g Grant) key() string {
	if id := g.Role.RoleID(); id != "" {
		return id + " " + g.Subject.key()
	}
	return g.Role.Node.Path() + " " + g.Subject.key()
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func compareNames(a, b *Node) int { return strings.Compare(a.Name, b.Name) }

func sorted(nodes []*Node) []*Node { return slices.SortedFunc(slices.Values(nodes), compareNames) }
