package iamfile

import (
	"context"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

// A MappingItem is one item of a group mapping as a file declares it.
type MappingItem struct {
	// Group is the name of a group of the organization.
	Group Reference
	// External is the name of a group of the identity provider.
	External string
}

// A GroupMapping is the group mapping of a federation as it exists on the server. It makes users
// members of the organization's groups according to their groups at the identity provider.
type GroupMapping struct {
	Disabled bool
	Items    []MappedGroup
}

// A MappedGroup maps one of the identity provider's groups to one of the organization's groups.
type MappedGroup struct {
	Group    *Node
	External string
}

// A MappingChange is a planned change to the group mapping of a federation.
type MappingChange struct {
	// Create is set if the federation has no mapping yet. A new mapping is enabled unless Disable is set.
	Create bool

	Enable, Disable bool
	Add, Remove     []MappedGroup

	// affected lists the items whose groups may gain or lose members through the change.
	affected []MappedGroup
}

// groupMapping parses a group_mapping section. Each key is the name of an IAM group, and each value lists
// groups at the identity provider.
func (p *parser) groupMapping(n *yaml.Node) []MappingItem {
	// The result is never nil, because an empty mapping differs from an absent one.
	items := []MappingItem{}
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

// groupMapping reads the group mapping of a federation and looks up the nodes of its groups. It
// returns nil if the federation has no mapping.
func (t *tree) groupMapping(ctx context.Context, federation *Node) *GroupMapping {
	if federation.ID == "" || t.err != nil {
		return nil
	}
	m, err := t.server.GroupMapping(ctx, federation)
	if t.failed(federation, err) || m == nil {
		return nil
	}
	t.children(ctx, federation.Parent, Group)
	for i, item := range m.Items {
		m.Items[i].Group = t.byID[item.Group.ID]
	}
	// Drop items whose group could not be found. This happens if the caller may not list groups, in which
	// case the plan fails anyway.
	m.Items = slices.DeleteFunc(m.Items, func(item MappedGroup) bool { return item.Group == nil })
	return m
}

// unmappedMembers returns the members of a group that were not added by a group mapping. Files
// manage only these members.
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

// changeGroupMapping returns the step that changes the group mapping of a federation, if any.
func (p *planner) changeGroupMapping(ctx context.Context, node *Node) []*Step {
	d := node.Declared
	if d.GroupMapping == nil && d.MappingDisabled == nil {
		return nil
	}

	current := p.groupMapping(ctx, node)
	change := &MappingChange{Create: current == nil}
	if current == nil {
		current = &GroupMapping{}
	}
	if d.MappingDisabled != nil && *d.MappingDisabled != current.Disabled {
		change.Enable = current.Disabled
		change.Disable = !current.Disabled
		change.affected = current.Items
	}

	// Add the declared items that the server lacks.
	var want []MappedGroup
	for _, item := range d.GroupMapping {
		who, ok := p.resolveSubject(ctx, node, Reference{"group:" + item.Group.Text, item.Group.Position})
		if !ok {
			continue
		}
		m := MappedGroup{who.Node, item.External}
		want = append(want, m)
		if !slices.Contains(current.Items, m) {
			change.Add = append(change.Add, m)
		}
	}

	// Remove the items that are not declared.
	for _, m := range current.Items {
		switch {
		case d.GroupMapping == nil || slices.Contains(want, m):
			// The item is declared, or the file does not manage the items.
		case !p.Prune:
			p.Unlisted++
		case slices.ContainsFunc(p.members(ctx, m.Group), p.isCaller) && !slices.ContainsFunc(p.unmappedMembers(ctx, m.Group), p.isCaller):
			p.keep("the mapping of %q to %s: the user who runs this command may be a member through it", m.External, m.Group)
		default:
			change.Remove = append(change.Remove, m)
		}
	}

	change.affected = slices.Concat(change.affected, change.Add, change.Remove)
	if len(change.affected) == 0 && !change.Enable && !change.Disable {
		return nil
	}
	return []*Step{{Action: MapGroups, Node: node, Mapping: change}}
}

// lines describes the change to the user, one line for each part.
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

// requirements returns the permissions that the caller needs for the change.
func (c *MappingChange) requirements(federation *Node) []requirement {
	const permissions = "organization-manager.groupMappings."
	var all []requirement
	if c.Create {
		all = append(all, requirement{permissions + "create", federation})
	} else if c.Enable || c.Disable {
		all = append(all, requirement{permissions + "update", federation})
	}
	if len(c.Add)+len(c.Remove) > 0 {
		all = append(all, requirement{permissions + "updateItems", federation})
	}
	for _, m := range c.affected {
		all = append(all, requirement{"organization-manager.groups.updateMembers", m.Group})
	}
	return all
}

// addGroupMapping adds a group_mapping section to a federation's YAML declaration.
func (e *exporter) addGroupMapping(ctx context.Context, declaration *yaml.Node, federation *Node) {
	m := e.groupMapping(ctx, federation)
	if m == nil {
		return
	}
	byGroup := map[string][]string{}
	for _, item := range m.Items {
		byGroup[item.Group.Name] = append(byGroup[item.Group.Name], item.External)
	}
	out := mapping()
	for _, name := range sortedKeys(byGroup) {
		addEntry(out, name, list(byGroup[name]))
	}
	addEntry(declaration, "group_mapping", orNil(out))
	addEntry(declaration, "group_mapping_disabled", fieldNode(m.Disabled))
}
