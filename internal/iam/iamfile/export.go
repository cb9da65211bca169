package iamfile

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/internal/iam"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
)

const header = `# Written by "pemba iam export". "pemba iam apply" reads it.` + "\n"

// Export writes a file that declares organizations with everything in them: those with these names,
// or all that the caller may view. left describes what a file cannot declare.
func Export(ctx context.Context, server Server, c *catalogue.Catalogue, names []string) (file []byte, left []string, err error) {
	w := &writer{tree: newTree(server), catalogue: c}
	found := w.below(ctx, w.root, Organization)
	for _, name := range names {
		if w.find(ctx, w.root, Organization, name) == nil && w.err == nil {
			return nil, nil, fmt.Errorf("there is no organization %q that you may view", name)
		}
	}
	found = slices.DeleteFunc(slices.Clone(found), func(n *Node) bool { return len(names) > 0 && !slices.Contains(names, n.Name) })
	for _, n := range found {
		w.load(ctx, n)
	}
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
	if err := e.Encode(mapping(Organization.Section, top)); err != nil {
		return nil, nil, err
	}
	return out.Bytes(), w.left, e.Close()
}

type writer struct {
	*tree
	catalogue *catalogue.Catalogue
	left      []string
}

func (w *writer) skip(format string, args ...any) {
	w.left = append(w.left, fmt.Sprintf(format, args...))
}

// load reads everything below a node, so that all subjects have names.
func (w *writer) load(ctx context.Context, n *Node) {
	if len(n.Kind.Fields) > 0 {
		w.complete(ctx, n)
	}
	for _, k := range n.Kind.Below {
		for _, c := range w.below(ctx, n, k) {
			w.load(ctx, c)
		}
	}
}

// section writes the nodes of a kind by name, nil = there are none.
func (w *writer) section(ctx context.Context, k *Kind, nodes []*Node) *yaml.Node {
	if k.IsList {
		var names []string
		for _, n := range sorted(nodes) {
			names = append(names, n.Name)
		}
		return list(names)
	}
	out := mapping()
	for _, n := range sorted(nodes) {
		if _, ok := w.catalogue.Role(n.Name); ok && k == Role {
			w.skip("%s: a predefined role has the same name", n)
		} else if n.Deleting {
			w.skip("%s: it will be deleted", n)
		} else {
			out.Content = append(out.Content, scalar(n.Name), w.node(ctx, n))
		}
	}
	return orNil(out)
}

func (w *writer) node(ctx context.Context, n *Node) *yaml.Node {
	out := mapping()
	for _, f := range n.Kind.Fields {
		add(out, f.Name, fieldNode(n.Now[f.Name]))
	}
	if n.Kind == Account {
		var texts []string
		for _, c := range w.credentials(ctx, n) {
			texts = append(texts, c.textIn(n))
		}
		add(out, "federated_credentials", list(slices.Sorted(slices.Values(texts))))
	}
	if n.Kind == Federation {
		w.addGroupMapping(ctx, out, n)
	}
	if n.Kind == Group {
		var names []string
		for _, who := range w.unmappedMembers(ctx, n) {
			if w.isKnown(who) {
				names = append(names, who.textIn(n))
			} else {
				w.skip("the member %s:%s of %s", who.Type, who.Raw, n)
			}
		}
		add(out, "members", list(slices.Sorted(slices.Values(names))))
	}
	if n.Kind.Binds {
		granted := w.granted(ctx, n)
		add(out, "bindings", granted)
		if n.Kind == Cloud && granted != nil {
			// Otherwise the account that creates it from the file would stay an owner, too.
			add(out, "authoritative_roles", list([]string{iam.CloudOwner}))
		}
	}
	for _, k := range n.Kind.Below {
		add(out, k.Section, w.section(ctx, k, w.below(ctx, n, k)))
	}
	return out
}

// isKnown reports whether a file can name a subject.
func (w *writer) isKnown(who Subject) bool {
	for n := who.Node; n != nil; n = n.Parent {
		if n.Deleting {
			return false
		}
	}
	return who.Node != nil || who.Raw == iam.AllUsers || who.Raw == iam.AllAuthenticatedUsers
}

func (w *writer) granted(ctx context.Context, n *Node) *yaml.Node {
	byRole := map[string][]string{}
	for _, g := range w.bindings(ctx, n) {
		_, predefined := w.catalogue.Role(g.Role.String())
		if !w.isKnown(g.Subject) || predefined == (g.Role.Node != nil) {
			w.skip("the access binding %s on %s for %s", g.Role, n, g.Subject.textIn(n))
			continue
		}
		byRole[g.Role.String()] = append(byRole[g.Role.String()], g.Subject.textIn(n))
	}
	out := mapping()
	for _, role := range slices.Sorted(maps.Keys(byRole)) {
		add(out, role, list(slices.Sorted(slices.Values(byRole[role]))))
	}
	return orNil(out)
}

func scalar(text string) *yaml.Node {
	n := &yaml.Node{}
	n.SetString(text)
	return n
}

// mapping returns a mapping, with one entry if there are arguments.
func mapping(entry ...any) *yaml.Node {
	n := &yaml.Node{Kind: yaml.MappingNode}
	if len(entry) == 2 {
		add(n, entry[0].(string), entry[1].(*yaml.Node))
	}
	return n
}

// add adds an entry to a mapping, unless the value is nil.
func add(to *yaml.Node, key string, value *yaml.Node) {
	if value != nil {
		to.Content = append(to.Content, scalar(key), value)
	}
}

func orNil(n *yaml.Node) *yaml.Node {
	if len(n.Content) == 0 {
		return nil
	}
	return n
}

func list(texts []string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.SequenceNode}
	for _, text := range texts {
		n.Content = append(n.Content, scalar(text))
	}
	return orNil(n)
}

// fieldNode writes the value of a field, nil = it is empty.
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
			add(out, k, scalar(v[k]))
		}
		return orNil(out)
	}
	return nil
}
