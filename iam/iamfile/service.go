package iamfile

import (
	"context"
	"errors"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/iam/catalog"
)

// serviceTree returns a root whose children are the declared services of c, with their kinds and roles.
func serviceTree(c *catalog.Catalog) *Node {
	root := &Node{loaded: map[*Kind]bool{Service: true}}
	for _, s := range c.Services() {
		n := &Node{Kind: Service, Name: s.Name, ID: s.Name, loaded: map[*Kind]bool{ServiceKind: true, ServiceRole: true}}
		root.add(n)
		for id, k := range s.Kinds {
			n.add(&Node{Kind: ServiceKind, Name: id, ID: id, Current: Fields{"plural": k.Plural, "parents": k.Parents, "actions": k.Actions}})
		}
		for id, r := range s.Roles {
			n.add(&Node{Kind: ServiceRole, Name: id, ID: id, Current: Fields{"description": r.Description, "includes": r.Includes, "permissions": r.Permissions}})
		}
	}
	return root
}

// changeServices plans the steps that create and update the services declared in files, and adds these
// services to p.Catalog.
//
// It returns the steps that delete unlisted kinds and roles. The caller must append them last, after the
// steps that revoke those roles. Services that no file declares are never deleted, because they may belong to
// other teams.
func (p *planner) changeServices(ctx context.Context, files []*Declaration) (removals []*Step) {
	root := serviceTree(p.Catalog)
	for _, d := range files {
		if d.Kind == Service {
			p.declare(ctx, root, d)
		}
	}
	declared := p.declared
	p.declared = nil
	for _, n := range declared {
		if n.Kind == Service {
			removals = append(removals, p.changeService(ctx, n)...)
		}
	}
	return removals
}

// changeService plans the changes to a service, and returns the deletion steps that must run last. See
// changeServices.
func (p *planner) changeService(ctx context.Context, node *Node) (removals []*Step) {
	entries := slices.Concat(sortedByName(node.children[ServiceKind]), sortedByName(node.children[ServiceRole]))
	if len(entries) == 0 {
		// The service does not exist, and the file declares nothing in it.
		return nil
	}

	// The server replaces a service as a whole. Plan a step for each kind and role as usual, and then merge
	// those steps into one.
	first := len(p.Steps)
	p.change(ctx, node)
	var kept []*Node
	var deletions []*Step
	for _, entry := range entries {
		switch {
		case entry.Declared != nil:
			p.change(ctx, entry)
		case node.Declared.Children[entry.Kind] == nil:
			// The file does not have this section.
		case p.Prune:
			deletions = append(deletions, &Step{Action: Delete, Node: entry})
			continue
		default:
			p.Unlisted++
		}
		kept = append(kept, entry)
	}

	changes := slices.Clone(p.Steps[first:])
	p.Steps = p.Steps[:first]
	if len(kept) == 0 {
		deletions = append(deletions, &Step{Action: Delete, Node: node})
	}

	if len(changes) > 0 {
		step, next, err := p.serviceStep(node, entries, changes)
		if err != nil && len(deletions) > 0 {
			// The new entries conflict with entries that are to be deleted. Delete the old entries in this
			// step instead of at the end of the plan.
			step, next, err = p.serviceStep(node, kept, slices.Concat(changes, deletions))
			deletions = nil
		}
		if err != nil {
			p.serviceError(node, entries, err)
			return nil
		}
		p.Steps = append(p.Steps, step)
		p.Catalog = next
	}

	if len(deletions) == 0 {
		return nil
	}
	step, _, err := p.serviceStep(node, kept, deletions)
	if err != nil {
		p.serviceError(node, entries, err)
		return nil
	}
	return []*Step{step}
}

// serviceStep returns a step that replaces the kinds and roles of the service n with the given entries. It
// also returns the catalog as it will be after that step. The parts are the individual changes, and are used
// only for display.
func (p *planner) serviceStep(n *Node, entries []*Node, parts []*Step) (*Step, *catalog.Catalog, error) {
	s := p.Catalog.Service(n.Name)
	s.Kinds = map[string]catalog.ServiceKind{}
	s.Roles = map[string]catalog.ServiceRole{}
	for _, e := range entries {
		if e.Kind == ServiceKind {
			s.Kinds[e.Name] = catalog.ServiceKind{Plural: e.Text("plural"), Parents: e.List("parents"), Actions: e.Map("actions")}
		} else {
			s.Roles[e.Name] = catalog.ServiceRole{Description: e.Text("description"), Includes: e.List("includes"), Permissions: e.List("permissions")}
		}
	}
	next, err := p.Catalog.WithService(s)
	return &Step{Action: SetService, Node: n, Service: s, parts: parts}, next, err
}

// serviceError records an error in the service n. If the error concerns a kind or role that a file declares,
// it uses the position of that entry. Otherwise it uses the position of the service.
func (p *planner) serviceError(n *Node, entries []*Node, err error) {
	position := n.Declared.Position
	if invalid, ok := errors.AsType[*catalog.ServiceError](err); ok {
		for _, e := range entries {
			if e.Name == invalid.Entry && e.Declared != nil {
				position = e.Declared.Position
			}
		}
	}
	p.errorAt(position, "%v", err)
}

// services returns the YAML section for all declared services, or nil if there are none.
//
// It also returns nil if the caller is not an operator. If the section were exported, any later change to a
// service would make the file differ from the server. Applying the file would then fail, because only
// operators may change services.
func (e *exporter) services(ctx context.Context) *yaml.Node {
	root := serviceTree(e.catalog)
	all := root.children[Service]
	if len(all) == 0 {
		return nil
	}
	isOperator, err := e.server.Allows(ctx, Operator, root)
	if e.failed(root, err) {
		return nil
	}
	if !isOperator {
		e.skip("the section %s: only operators can export it", Service.Section)
		return nil
	}
	return e.section(ctx, Service, all)
}
