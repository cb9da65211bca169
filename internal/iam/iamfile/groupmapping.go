package iamfile

import (
	"context"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

// MappingItem is what a file says about one item of a group mapping.
type MappingItem struct {
	Group    Reference // its name
	External string
}

// GroupMapping is the mapping of a federation on the server.
type GroupMapping struct {
	Disabled bool
	Items    []MappedGroup
}

// MappedGroup maps a group of the identity provider to one of the organization.
type MappedGroup struct {
	Group    *Node
	External string
}

// MappingChange changes the mapping of a federation.
type MappingChange struct {
	Create, Enable, Disable bool // a new mapping is enabled unless Disable is set
	Add, Remove             []MappedGroup

	affected []MappedGroup // whose members may change
}

func (p *parser) groupMapping(n *yaml.Node) []MappingItem {
	items := []MappingItem{} // not nil: an empty mapping is one, too
	p.keys(n, func(group, externals *yaml.Node) {
		if externals.Tag == "!!null" {
			p.errorAt(group.Line, "%s has no value; list groups of the identity provider, or write []", group.Value)
		}
		for _, m := range p.list(externals) {
			items = append(items, MappingItem{Reference{group.Value, Position{p.file, group.Line}}, m.Text})
		}
	})
	return items
}

// groupMapping returns the mapping of a federation with the nodes of its groups, nil = it has none.
func (t *tree) groupMapping(ctx context.Context, federation *Node) *GroupMapping {
	if federation.ID == "" || t.err != nil {
		return nil
	}
	m, err := t.server.GroupMapping(ctx, federation)
	if t.failed(federation, err) || m == nil {
		return nil
	}
	t.below(ctx, federation.Parent, Group)
	for i, item := range m.Items {
		m.Items[i].Group = t.byID[item.Group.ID]
	}
	// Groups are unknown if the caller may not list them, which ends the plan.
	m.Items = slices.DeleteFunc(m.Items, func(item MappedGroup) bool { return item.Group == nil })
	return m
}

// unmappedMembers returns the members of a group that files manage.
func (t *tree) unmappedMembers(ctx context.Context, group *Node) []Subject {
	all := t.members(ctx, group)
	if !slices.ContainsFunc(all, func(s Subject) bool { return s.Type == subjectTypes[FederatedUser] }) {
		return all
	}
	ids, err := t.server.MappedMembers(ctx, group)
	if t.failed(group, err) {
		return nil
	}
	slices.Sort(ids)
	return slices.DeleteFunc(all, func(s Subject) bool {
		_, mapped := slices.BinarySearch(ids, s.ID())
		return mapped
	})
}

// changeGroupMapping plans to change the mapping of a federation.
func (p *planner) changeGroupMapping(ctx context.Context, n *Node) []*Step {
	d := n.Want
	if d.GroupMapping == nil && d.MappingDisabled == nil {
		return nil
	}
	now := p.groupMapping(ctx, n)
	c := &MappingChange{Create: now == nil}
	if now == nil {
		now = &GroupMapping{}
	}
	if d.MappingDisabled != nil && *d.MappingDisabled != now.Disabled {
		c.Enable, c.Disable, c.affected = now.Disabled, !now.Disabled, now.Items
	}
	var want []MappedGroup
	for _, item := range d.GroupMapping {
		who, ok := p.resolve(ctx, n, Reference{"group:" + item.Group.Text, item.Group.Position})
		if m := (MappedGroup{who.Node, item.External}); ok {
			if want = append(want, m); !slices.Contains(now.Items, m) {
				c.Add = append(c.Add, m)
			}
		}
	}
	for _, m := range now.Items {
		switch {
		case d.GroupMapping == nil || slices.Contains(want, m):
		case !p.Prune:
			p.Unlisted++
		case slices.ContainsFunc(p.members(ctx, m.Group), p.isCaller) && !slices.ContainsFunc(p.unmappedMembers(ctx, m.Group), p.isCaller):
			p.keep("the mapping of %q to %s: the user who runs this command may be a member through it", m.External, m.Group)
		default:
			c.Remove = append(c.Remove, m)
		}
	}
	if c.affected = slices.Concat(c.affected, c.Add, c.Remove); len(c.affected) == 0 && !c.Enable && !c.Disable {
		return nil
	}
	return []*Step{{Action: MapGroups, Node: n, Mapping: c}}
}

func (c *MappingChange) lines(federation *Node) []string {
	var out []string
	if c.Disable {
		out = append(out, fmt.Sprintf("disable the group mapping of %s", federation))
	}
	for _, m := range c.Remove {
		out = append(out, fmt.Sprintf("unmap %q of %s from %s", m.External, federation, m.Group))
	}
	for _, m := range c.Add {
		out = append(out, fmt.Sprintf("map %q of %s to %s", m.External, federation, m.Group))
	}
	if c.Enable {
		out = append(out, fmt.Sprintf("enable the group mapping of %s", federation))
	}
	return out
}

func (c *MappingChange) needs(federation *Node) []need {
	const permissions = "organization-manager.groupMappings."
	var all []need
	if c.Create {
		all = append(all, need{permissions + "create", federation})
	} else if c.Enable || c.Disable {
		all = append(all, need{permissions + "update", federation})
	}
	if len(c.Add)+len(c.Remove) > 0 {
		all = append(all, need{permissions + "updateItems", federation})
	}
	for _, m := range c.affected {
		all = append(all, need{"organization-manager.groups.updateMembers", m.Group})
	}
	return all
}

// addGroupMapping adds the mapping of a federation to its declaration.
func (w *writer) addGroupMapping(ctx context.Context, to *yaml.Node, federation *Node) {
	m := w.groupMapping(ctx, federation)
	if m == nil {
		return
	}
	byGroup, out := map[string][]string{}, mapping()
	for _, item := range m.Items {
		byGroup[item.Group.Name] = append(byGroup[item.Group.Name], item.External)
	}
	for _, name := range sortedKeys(byGroup) {
		add(out, name, list(byGroup[name]))
	}
	add(to, "group_mapping", orNil(out))
	add(to, "group_mapping_disabled", fieldNode(m.Disabled))
}
