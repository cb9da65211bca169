package iamfile

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalog"
)

const header = `# Written by "pemba iam export". "pemba iam apply" reads it.` + "\n"

// Export returns a YAML file that declares the organizations with the given IDs and everything in them. If
// ids is empty, it exports all organizations that the caller may view. If the caller is an operator, the file
// also includes the declared services. Export also returns one message for each item that it had to skip.
func Export(ctx context.Context, server Server, c *catalog.Catalog, ids []string) (file []byte, skipped []string, err error) {
	w := &exporter{tree: newTree(server), catalog: c}
	found := w.children(ctx, w.root, Organization)
	for _, id := range ids {
		if w.byID[id] == nil && w.err == nil {
			return nil, nil, fmt.Errorf("there is no organization %s that you may view", id)
		}
	}
	found = slices.DeleteFunc(slices.Clone(found), func(n *Node) bool { return len(ids) > 0 && !slices.Contains(ids, n.ID) })

	for _, n := range found {
		w.load(ctx, n)
	}
	services := w.services(ctx)
	top := w.section(ctx, Organization, found)
	switch {
	case w.err != nil:
		return nil, nil, w.err
	case len(w.denied) > 0:
		return nil, nil, w.denied
	}

	out := bytes.NewBufferString(header)
	e := yaml.NewEncoder(out)
	e.SetIndent(2)
	document := mapping()
	addEntry(document, Service.Section, services)
	addEntry(document, Organization.Section, top)
	if err := e.Encode(document); err != nil {
		return nil, nil, err
	}
	return out.Bytes(), w.skipped, e.Close()
}

// An exporter converts the server's data to YAML nodes.
type exporter struct {
	*tree
	catalog *catalog.Catalog
	skipped []string
}

func (e *exporter) skip(format string, args ...any) {
	e.skipped = append(e.skipped, fmt.Sprintf(format, args...))
}

// load reads n's whole subtree. This must happen before any output is written, so that the names of all
// subjects are known.
func (e *exporter) load(ctx context.Context, n *Node) {
	if len(n.Kind.Fields) > 0 {
		e.complete(ctx, n)
	}
	for _, k := range n.Kind.Children {
		for _, c := range e.children(ctx, n, k) {
			e.load(ctx, c)
		}
	}
}

// section returns the YAML section that declares the nodes, sorted by name. It returns nil if the
// section would be empty.
func (e *exporter) section(ctx context.Context, k *Kind, nodes []*Node) *yaml.Node {
	if k.IsList {
		var names []string
		for _, n := range sortedByName(nodes) {
			names = append(names, n.Name)
		}
		return list(names)
	}
	out := mapping()
	for _, n := range sortedByName(nodes) {
		if _, ok := e.catalog.Role(n.Name); ok && k == Role {
			e.skip("%s: a predefined role has the same name", n)
		} else if n.Deleting {
			e.skip("%s: it will be deleted", n)
		} else {
			out.Content = append(out.Content, scalar(n.Name), e.declaration(ctx, n))
		}
	}
	return orNil(out)
}

// declaration returns the YAML mapping that declares a node and everything below it.
func (e *exporter) declaration(ctx context.Context, node *Node) *yaml.Node {
	out := mapping()
	for _, f := range node.Kind.Fields {
		addEntry(out, f.Name, fieldNode(node.Current[f.Name]))
	}

	if node.Kind == Account {
		var texts []string
		for _, c := range e.credentials(ctx, node) {
			texts = append(texts, c.textIn(node))
		}
		addEntry(out, "federated_credentials", list(slices.Sorted(slices.Values(texts))))
	}

	if node.Kind == Federation {
		e.addGroupMapping(ctx, out, node)
	}

	if node.Kind == Group {
		var names []string
		for _, who := range e.unmappedMembers(ctx, node) {
			if e.canName(who) {
				names = append(names, who.textIn(node))
			} else {
				e.skip("the member %s:%s of %s", who.Type, who.Raw, node)
			}
		}
		addEntry(out, "members", list(slices.Sorted(slices.Values(names))))
	}

	if node.Kind.HasBindings {
		granted := e.bindingsSection(ctx, node)
		addEntry(out, "bindings", granted)
		if node.Kind == Cloud && granted != nil {
			// Mark the owner role as authoritative. Otherwise the account that creates the cloud from this
			// file would remain an additional owner.
			addEntry(out, "authoritative_roles", list([]string{iam.CloudOwner}))
		}
	}

	for _, k := range node.Kind.Children {
		addEntry(out, k.Section, e.section(ctx, k, e.children(ctx, node, k)))
	}
	return out
}

// canName reports whether a file can refer to the subject. It returns false if the subject is hidden from the
// caller or is being deleted.
func (e *exporter) canName(who Subject) bool {
	for n := who.Node; n != nil; n = n.Parent {
		if n.Deleting {
			return false
		}
	}
	return who.Node != nil || who.Raw == iam.AllUsers || who.Raw == iam.AllAuthenticatedUsers
}

// bindingsSection returns the access bindings of n as a mapping from roles to subjects, or nil if
// there are none.
func (e *exporter) bindingsSection(ctx context.Context, n *Node) *yaml.Node {
	byRole := map[string][]string{}
	for _, g := range e.bindings(ctx, n) {
		_, predefined := e.catalog.Role(g.Role.String())
		// Files refer to roles by name. Skip a role if its name is unknown to the caller, or is shared by a
		// predefined role and a custom role.
		custom := g.Role.Node != nil
		if !e.canName(g.Subject) || predefined == custom {
			e.skip("the access binding %s on %s for %s", g.Role, n, g.Subject.textIn(n))
			continue
		}
		byRole[g.Role.String()] = append(byRole[g.Role.String()], WithExpiry(g.Subject.textIn(n), g.ExpiresAt))
	}
	out := mapping()
	for _, role := range slices.Sorted(maps.Keys(byRole)) {
		addEntry(out, role, list(slices.Sorted(slices.Values(byRole[role]))))
	}
	return orNil(out)
}

func scalar(text string) *yaml.Node {
	n := &yaml.Node{}
	n.SetString(text)
	return n
}

func mapping() *yaml.Node { return &yaml.Node{Kind: yaml.MappingNode} }

// addEntry adds an entry to a mapping, unless the value is nil.
func addEntry(to *yaml.Node, key string, value *yaml.Node) {
	if value != nil {
		to.Content = append(to.Content, scalar(key), value)
	}
}

// orNil returns n, or nil if n has no content.
func orNil(n *yaml.Node) *yaml.Node {
	if len(n.Content) == 0 {
		return nil
	}
	return n
}

// list returns a YAML sequence of the texts, or nil if there are none.
func list(texts []string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.SequenceNode}
	for _, text := range texts {
		n.Content = append(n.Content, scalar(text))
	}
	return orNil(n)
}

// fieldNode converts the value of a field to YAML. It returns nil if the value is empty or false.
func fieldNode(v any) *yaml.Node {
	switch v := v.(type) {
	case string:
		if v != "" {
			return scalar(v)
		}
	case bool:
		if v {
			return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!bool", Value: "true"}
		}
	case []string:
		return list(v)
	case map[string]string:
		out := mapping()
		for _, k := range slices.Sorted(maps.Keys(v)) {
			addEntry(out, k, scalar(v[k]))
		}
		return orNil(out)
	}
	return nil
}
