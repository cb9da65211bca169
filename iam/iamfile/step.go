package iamfile

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalog"
)

// An Action is the kind of change that a Step makes.
type Action string

// These are the actions. A plan first creates and updates services and other nodes, then changes members,
// credentials and mappings, then changes access bindings, and finally deletes nodes.
const (
	Create Action = "create"
	Update Action = "update"
	// Members adds and removes members of a group.
	Members Action = "members"
	// Link creates a federated credential, which links a workload to a service account.
	Link Action = "link"
	// Unlink deletes a federated credential.
	Unlink Action = "unlink"
	// MapGroups changes the group mapping of a federation.
	MapGroups Action = "group_mapping"
	// Bind grants and revokes roles.
	Bind   Action = "bindings"
	Delete Action = "delete"
	// SetService replaces the declaration of a service.
	SetService Action = "service"
)

// A Step is one change to a node. Action determines which of the other fields are set.
type Step struct {
	Action Action
	Node   *Node

	// Fields names the fields that Update changes.
	Fields []string

	// AddMembers and RemoveMembers are set if Action is Members.
	AddMembers, RemoveMembers []Subject

	// Grant and Revoke are set if Action is Bind.
	Grant, Revoke []Grant

	// Credential is set if Action is Link or Unlink.
	Credential *Credential

	// Mapping is set if Action is MapGroups.
	Mapping *MappingChange

	// Service is the new declaration if Action is SetService. The parts field then lists the individual
	// changes, for display.
	Service catalog.Service
	parts   []*Step
}

// maxDeltas is the largest number of members or access bindings that one request may change.
const maxDeltas = 1000

// Lines describes the step to the user, with one line for each change.
func (s *Step) Lines() []string {
	var out []string
	line := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }

	switch s.Action {
	case Create:
		line("create %s", s.Node)
	case Delete:
		line("delete %s", s.Node)
	case Update:
		for _, name := range s.Fields {
			f, _ := s.Node.Kind.field(name)
			next := s.Node.Declared.Fields[name]
			line("update %s: %s", s.Node, changeText(name, f.currentValue(s.Node, next), next))
		}
	case Members:
		for _, who := range s.AddMembers {
			line("add %s to %s", who.textIn(s.Node), s.Node)
		}
		for _, who := range s.RemoveMembers {
			line("remove %s from %s", who.textIn(s.Node), s.Node)
		}
	case SetService:
		for _, part := range s.parts {
			out = append(out, part.Lines()...)
		}
	case MapGroups:
		return s.Mapping.lines(s.Node)
	case Link:
		line("create federated credential %s of %s", s.Credential.textIn(s.Node), s.Node)
	case Unlink:
		line("delete federated credential %s of %s", s.Credential.textIn(s.Node), s.Node)
	case Bind:
		for _, g := range s.Grant {
			line("grant %s on %s to %s", g.Role, s.Node, WithExpiry(g.Subject.textIn(s.Node), g.ExpiresAt))
		}
		for _, g := range s.Revoke {
			line("revoke %s on %s from %s", g.Role, s.Node, g.Subject.textIn(s.Node))
		}
	}
	return out
}

// Warnings returns a warning for each role that the step grants to a service account on a resource outside
// the account's folder. The warnings are shown with the plan. When the step runs, the server returns its own
// warning, which also lists who can act as the account.
func (s *Step) Warnings() []string {
	var out []string
	for _, g := range s.Grant {
		account := g.Subject.Node
		isOwnerRole := g.Role.ID == iam.CloudOwner || g.Role.ID == iam.OrganizationOwner
		if account != nil && account.Kind == Account && !s.Node.isIn(account.Parent) && !isOwnerRole {
			out = append(out, fmt.Sprintf("%s gets %s on %s, outside its folder; the editors of %s can act as it", account, g.Role, s.Node, account.Parent))
		}
	}
	return out
}

// changeText describes the change of a field. It shows the old and the new value of a string or a
// boolean, and the added and removed items of a list or a mapping.
func changeText(name string, old, next any) string {
	before, after := items(old), items(next)
	switch next := next.(type) {
	case string:
		return fmt.Sprintf("%s %q -> %q", name, strings.Join(before, ""), next)
	case bool:
		return fmt.Sprintf("%s %v -> %v", name, !next, next)
	}
	text := name
	for _, v := range after {
		if !slices.Contains(before, v) {
			text += " +" + v
		}
	}
	for _, v := range before {
		if !slices.Contains(after, v) {
			text += " -" + v
		}
	}
	if text == name {
		text += " in another order"
	}
	return text
}

// items converts a field value to a list of strings, so that values of all types can be compared in the same
// way.
func items(v any) []string {
	switch v := v.(type) {
	case string:
		return []string{v}
	case []string:
		return v
	case map[string]string:
		var out []string
		for _, k := range slices.Sorted(maps.Keys(v)) {
			out = append(out, k+"="+v[k])
		}
		return out
	case bool:
		return []string{fmt.Sprint(v)}
	}
	return nil
}

// NoLimit is how a file spells an unlimited quota.
const NoLimit = "none"

// currentValue returns the field's value on the server, for comparison with the declared value. For a Partial
// field, the result contains only the declared keys.
func (f *Field) currentValue(n *Node, next any) any {
	if !f.Partial {
		return n.Current[f.Name]
	}
	current, _ := n.Current[f.Name].(map[string]string)
	part := map[string]string{}
	for key := range next.(map[string]string) {
		part[key] = cmp.Or(current[key], NoLimit)
	}
	return part
}

// isSame reports whether a and b are equal values of the field. If a is nil, it counts as empty.
func (f *Field) isSame(a, b any) bool {
	if a == nil {
		a = f.Empty
	}
	x, y := items(a), items(b)
	if f.AnyOrder {
		x, y = slices.Sorted(slices.Values(x)), slices.Sorted(slices.Values(y))
	}
	return (len(x) == 0 && len(y) == 0) || reflect.DeepEqual(x, y)
}
