package iamfile

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Action is what a step does.
type Action string

// The actions, in the order in which a plan has them.
const (
	Create    Action = "create"
	Update    Action = "update"
	Members   Action = "members" // of a group
	Link      Action = "link"    // a workload to a service account
	Unlink    Action = "unlink"
	MapGroups Action = "group_mapping" // of a federation
	Bind      Action = "bindings"
	Delete    Action = "delete"
)

// Step is one request that changes a node.
type Step struct {
	Action Action
	Node   *Node
	Fields []string // to update

	AddMembers, RemoveMembers []Subject
	Grant, Revoke             []Grant

	Credential *Credential // to link or unlink
	Mapping    *MappingChange
}

// maxDeltas is how many members or access bindings one request may change.
const maxDeltas = 1000

// Lines describe the step, one change each.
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
			next := s.Node.Want.Fields[name]
			line("update %s: %s", s.Node, changeText(name, f.before(s.Node, next), next))
		}
	case Members:
		for _, who := range s.AddMembers {
			line("add %s to %s", who.textIn(s.Node), s.Node)
		}
		for _, who := range s.RemoveMembers {
			line("remove %s from %s", who.textIn(s.Node), s.Node)
		}
	case MapGroups:
		return s.Mapping.lines(s.Node)
	case Link:
		line("create federated credential %s of %s", s.Credential.textIn(s.Node), s.Node)
	case Unlink:
		line("delete federated credential %s of %s", s.Credential.textIn(s.Node), s.Node)
	case Bind:
		for _, g := range s.Grant {
			line("grant %s on %s to %s", g.Role, s.Node, g.Subject.textIn(s.Node))
		}
		for _, g := range s.Revoke {
			line("revoke %s on %s from %s", g.Role, s.Node, g.Subject.textIn(s.Node))
		}
	}
	return out
}

// changeText describes the change of a field: the old and the new text, or what comes and goes.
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

// items returns the parts of a field's value.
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

// NoLimit is the limit of a quota without one.
const NoLimit = "none"

// before returns the present value of a field, as far as a new one is about it.
func (f *Field) before(n *Node, next any) any {
	if !f.Partial {
		return n.Now[f.Name]
	}
	now, _ := n.Now[f.Name].(map[string]string)
	part := map[string]string{}
	for key := range next.(map[string]string) {
		part[key] = cmp.Or(now[key], NoLimit)
	}
	return part
}

// isSame reports whether two values of a field are equal; nil = it is not set.
func (f *Field) isSame(a, b any) bool {
	if a == nil {
		a = f.Empty
	}
	x, y := items(a), items(b)
	if f.AnyOrder {
		x, y = slices.Sorted(slices.Values(x)), slices.Sorted(slices.Values(y))
	}
	return len(x) == 0 && len(y) == 0 || reflect.DeepEqual(x, y)
}
