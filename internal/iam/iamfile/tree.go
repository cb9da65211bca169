package iamfile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/iam"
)

// Server reads the data of the IAM as the caller sees it. An error can be a *Denied.
type Server interface {
	// Below returns what a node contains of a kind; the root contains the organizations that
	// the caller may view. Fields that lists do not show may be missing.
	Below(ctx context.Context, n *Node, k *Kind) ([]*Node, error)

	// Complete adds the fields that Below omits.
	Complete(ctx context.Context, n *Node) error

	Members(ctx context.Context, group *Node) ([]iam.Subject, error)
	Bindings(ctx context.Context, on *Node) ([]iam.Binding, error)

	// GroupMapping returns the mapping of a federation, nil = it has none. Of its groups, only the
	// ID is set.
	GroupMapping(ctx context.Context, federation *Node) (*GroupMapping, error)

	// MappedMembers returns the IDs of the members of a group that come from a mapping.
	MappedMembers(ctx context.Context, group *Node) ([]string, error)

	// Credentials returns the federated credentials of a service account. Of their federations, only
	// the ID is set.
	Credentials(ctx context.Context, account *Node) ([]*Credential, error)

	// Allows reports whether the caller has a permission or a role on a node.
	Allows(ctx context.Context, name string, on *Node) (bool, error)
}

// Denied says which permission a caller lacks.
type Denied struct {
	Permission string
	On         *Node // nil: the node that the request was about
}

// Operator is a right that Server.Allows knows beside permissions: the owners of the first
// organization have it.
const Operator = "operator"

func (d *Denied) Error() string {
	if d.Permission == Operator {
		return "the right to set quotas, which only operators have: the owners of the first organization"
	}
	return fmt.Sprintf("%s on %s", d.Permission, d.On)
}

// MissingPermissions are all permissions that the caller lacks.
type MissingPermissions []*Denied

func (m MissingPermissions) Error() string {
	var lines []string
	for _, d := range m {
		lines = append(lines, d.Error())
	}
	return strings.Join(lines, "\n")
}

// tree is the part of the server's data that has been read. Its methods do not return errors:
// they read nothing after the first one, which is in err.
type tree struct {
	server Server
	root   *Node
	byID   map[string]*Node
	denied MissingPermissions
	err    error
}

func newTree(server Server) *tree {
	return &tree{server: server, root: &Node{}, byID: map[string]*Node{}}
}

// failed notes an error of a request about a node.
func (t *tree) failed(n *Node, err error) bool {
	var d *Denied
	switch {
	case errors.As(err, &d):
		t.deny(d.Permission, n)
	case err != nil && t.err == nil:
		t.err = err
	}
	return err != nil
}

func (t *tree) deny(permission string, on *Node) {
	if !slices.ContainsFunc(t.denied, func(d *Denied) bool { return d.Permission == permission && d.On == on }) {
		t.denied = append(t.denied, &Denied{permission, on})
	}
}

// below returns what a node contains of a kind, also what is only declared.
func (t *tree) below(ctx context.Context, n *Node, k *Kind) []*Node {
	if n.read[k] || n.ID == "" && n.Kind != nil || t.err != nil {
		return n.below[k]
	}
	nodes, err := t.server.Below(ctx, n, k)
	if t.failed(n, err) {
		return n.below[k]
	}
	if n.read == nil {
		n.read = map[*Kind]bool{}
	}
	n.read[k] = true
	for _, c := range nodes {
		c.Kind = k
		n.add(c)
		t.byID[c.ID] = c
	}
	return n.below[k]
}

// find returns the thing of a kind with this name in a node, nil = there is none.
func (t *tree) find(ctx context.Context, in *Node, k *Kind, name string) *Node {
	t.below(ctx, in, k)
	return in.names[k][in.comparable(k, name)]
}

// account returns a service account of a cloud, nil = there is none. It looks into the folders
// that files declare first, because the caller may not see the others.
func (t *tree) account(ctx context.Context, cloud *Node, name string) *Node {
	folders := t.below(ctx, cloud, Folder)
	for _, declared := range []bool{true, false} {
		for _, f := range folders {
			if (f.Want != nil) != declared {
				continue
			}
			if n := t.find(ctx, f, Account, name); n != nil {
				return n
			}
		}
	}
	return nil
}

// subject returns a subject that the server names by its ID.
func (t *tree) subject(s iam.Subject) Subject {
	id := s.ID
	if part := strings.Split(id, ":"); s.Type == iam.System && len(part) == 4 {
		id = part[2]
	}
	if n := t.byID[id]; n != nil {
		return Subject{Type: string(s.Type), Node: n}
	}
	return Subject{Type: string(s.Type), Raw: s.ID}
}

// named returns a subject of an organization with its name, if the caller may see that.
func (t *tree) named(ctx context.Context, in *Node, s Subject) Subject {
	if s.Node != nil || s.Type == systemType {
		return s
	}
	denied := t.denied
	for k, typ := range subjectTypes {
		if typ == s.Type {
			t.loadAll(ctx, in.above(Organization), k)
		}
	}
	t.denied = denied
	return t.subject(iam.Subject{Type: iam.SubjectType(s.Type), ID: s.Raw})
}

// loadAll reads all things of a kind below a node.
func (t *tree) loadAll(ctx context.Context, n *Node, k *Kind) {
	for _, below := range n.Kind.Below {
		if !below.contains(k) {
			continue
		}
		for _, c := range t.below(ctx, n, below) {
			t.loadAll(ctx, c, k)
		}
	}
}

func (t *tree) bindings(ctx context.Context, on *Node) []Grant {
	if on.ID == "" || t.err != nil {
		return nil
	}
	raw, err := t.server.Bindings(ctx, on)
	if t.failed(on, err) {
		return nil
	}
	t.below(ctx, on.above(Organization), Role) // for their names
	var out []Grant
	for _, b := range raw {
		role := GrantedRole{ID: b.RoleID, Node: t.byID[b.RoleID]}
		out = append(out, Grant{role, t.subject(b.Subject)})
	}
	return out
}

func (t *tree) members(ctx context.Context, group *Node) []Subject {
	if group.ID == "" || t.err != nil {
		return nil
	}
	raw, err := t.server.Members(ctx, group)
	if t.failed(group, err) {
		return nil
	}
	var out []Subject
	for _, s := range raw {
		out = append(out, t.subject(s))
	}
	return out
}

func (t *tree) complete(ctx context.Context, n *Node) {
	if n.ID != "" && t.err == nil {
		t.failed(n, t.server.Complete(ctx, n))
	}
}
