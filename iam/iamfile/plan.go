package iamfile

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalog"
)

// Options configure NewPlan.
type Options struct {
	// Catalog is the server's catalog. NewPlan does not modify it, but plans with a copy that includes the
	// services declared in the files.
	Catalog *catalog.Catalog

	// Caller is the subject that will carry out the plan.
	Caller iam.Subject

	// Now is the current time, in Unix nanoseconds. It determines which access bindings have expired.
	Now int64

	// Prune deletes entries that the files do not list. It applies only to sections that are present in the
	// files.
	Prune bool

	// DryRun skips the check that the caller has the permissions for the changes.
	DryRun bool
}

// A Plan lists the changes that make the server match the files.
type Plan struct {
	Steps []*Step

	// Kept has a message for each removal that the plan skips for safety, including the reason.
	Kept []string

	// Unlisted counts the entries that are on the server but not in the files. It is set only without
	// Options.Prune.
	Unlisted int
}

// Errors is a list of errors in files.
type Errors []Error

func (e Errors) Error() string {
	var lines []string
	for _, one := range e {
		lines = append(lines, one.Error())
	}
	return strings.Join(lines, "\n")
}

// A planner holds the state of NewPlan.
type planner struct {
	*tree
	Options
	Plan
	errs Errors

	// serverCatalog is the catalog before the plan changes any service.
	serverCatalog *catalog.Catalog

	// declared lists the nodes that files declare, each before its children.
	declared []*Node

	// referenced holds the nodes that are referred to by a binding, member list, mapping or credential. The
	// value is the position of one such reference.
	referenced map[*Node]Position

	// owners caches the results of ownersOf. The planner updates it as it grants and revokes roles.
	owners map[*Node]map[string]bool

	// granted caches the result of grantedRoles for each organization.
	granted map[*Node]map[*Node]bool
}

// NewPlan compares declarations with the data on a server, and returns the steps that remove the
// differences. The error has the type Errors if the files are wrong. It has the type
// MissingPermissions if the caller may not read the declared data or make the changes.
func NewPlan(ctx context.Context, server Server, files []*Declaration, o Options) (*Plan, error) {
	p := &planner{
		tree:          newTree(server),
		Options:       o,
		serverCatalog: o.Catalog,
		referenced:    map[*Node]Position{},
		owners:        map[*Node]map[string]bool{},
		granted:       map[*Node]map[*Node]bool{},
	}

	serviceRemovals := p.changeServices(ctx, files)
	if len(p.errs) > 0 {
		// Stop here, because every reference to an invalid service would cause another error.
		return nil, p.problem(ctx)
	}

	// Declarations with shorter paths come first, because they may be the parents of the others.
	slices.SortStableFunc(files, func(a, b *Declaration) int { return cmp.Compare(len(a.Path), len(b.Path)) })
	for _, d := range files {
		if d.Kind == Service {
			continue
		}
		if parent := p.parentOf(ctx, d); parent != nil {
			p.declare(ctx, parent, d)
		}
	}

	// These steps can refer to any node, so they come after all nodes have been created.
	var lateSteps []*Step
	for _, n := range p.declared {
		p.change(ctx, n)
		lateSteps = append(lateSteps, p.changeMembers(ctx, n)...)
		lateSteps = append(lateSteps, p.changeCredentials(ctx, n)...)
		lateSteps = append(lateSteps, p.changeGroupMapping(ctx, n)...)
	}
	for _, n := range p.declared {
		lateSteps = append(lateSteps, p.changeBindings(ctx, n)...)
	}

	p.Steps = append(p.Steps, lateSteps...)
	p.prune(ctx)
	p.Steps = append(p.Steps, serviceRemovals...)
	return &p.Plan, p.problem(ctx)
}

// problem returns an error if the plan cannot be carried out. If the caller lacked permission to read
// something, problem reports the missing permissions and ignores errors in the files. Those errors may be
// spurious, because a name that the caller cannot read appears to be unknown.
func (p *planner) problem(ctx context.Context) error {
	if p.err != nil {
		return p.err
	}
	if len(p.denied) == 0 && len(p.errs) > 0 {
		slices.SortStableFunc(p.errs, func(a, b Error) int { return a.Position.compare(b.Position) })
		return p.errs
	}
	missing := p.denied
	if !p.DryRun {
		more, err := p.missing(ctx)
		if err != nil {
			return err
		}
		missing = append(missing, more...)
	}
	if len(missing) > 0 {
		return missing.withoutCovered()
	}
	return nil
}

func (p *planner) errorAt(position Position, format string, args ...any) {
	p.errs = append(p.errs, Error{position, fmt.Sprintf(format, args...)})
}

// parentOf finds the parent of a top-level declaration by following its path. If an ancestor does not exist,
// it records an error and returns nil.
func (p *planner) parentOf(ctx context.Context, d *Declaration) *Node {
	n := p.root
	for i, name := range d.Path[:len(d.Path)-1] {
		n = p.find(ctx, n, levels[i], name)
		if n == nil {
			p.errorAt(d.Position, "there is no %s %s that you may view; correct the name or declare it", levels[i].Noun, strings.Join(d.Path[:i+1], "/"))
			return nil
		}
	}
	return n
}

// declare attaches d and its nested declarations to the matching nodes below parent. It adds a node
// for each declaration that has no match on the server.
func (p *planner) declare(ctx context.Context, parent *Node, d *Declaration) {
	n := p.find(ctx, parent, d.Kind, d.Name())
	switch {
	case n == nil && d.Kind == Organization:
		if p.err == nil {
			p.errorAt(d.Position, "there is no organization %s that you may view; "+
				"an operator can create it: pemba iam admin organization create %s --out FILE", d.Name(), d.Name())
		}
		return
	case n == nil:
		n = &Node{Kind: d.Kind, Name: d.Name()}
		parent.add(n)
	case n.Declared != nil:
		p.errorAt(d.Position, "duplicate %s; it is already declared in %s", n, n.Declared.Position)
		return
	case n.Deleting:
		p.errorAt(d.Position, "%s will be deleted; cancel that first (pemba iam operation list, pemba iam operation cancel)", n)
		return
	}
	n.Declared = d
	p.declared = append(p.declared, n)
	for _, k := range d.Kind.Children {
		for _, child := range d.Children[k] {
			p.declare(ctx, n, child)
		}
	}
}

// change adds the step that creates n or updates its fields, if one is needed.
func (p *planner) change(ctx context.Context, n *Node) {
	if len(n.Kind.Fields) > 0 {
		p.complete(ctx, n)
	}
	p.checkRole(n)
	p.checkAccount(ctx, n)

	if n.ID == "" {
		for _, f := range n.Kind.Fields {
			if f.Required && len(items(n.Declared.Fields[f.Name])) == 0 {
				p.errorAt(n.Declared.Position, "%s needs the field %s", n, f.Name)
			}
		}
		p.Steps = append(p.Steps, &Step{Action: Create, Node: n})
		return
	}

	s := &Step{Action: Update, Node: n}
	for _, f := range n.Kind.Fields {
		next, set := n.Declared.Fields[f.Name]
		switch {
		case !set || f.isSame(f.currentValue(n, next), next):
			// The field stays as it is.
		case f.Immutable:
			p.errorAt(n.Declared.Position, "the %s of %s cannot change from %v to %v; declare it under another name", f.Name, n, n.Current[f.Name], next)
		default:
			s.Fields = append(s.Fields, f.Name)
		}
	}
	if len(s.Fields) > 0 {
		p.Steps = append(p.Steps, s)
	}
}

// checkAccount records an error if n is a new service account whose name is taken in another folder
// of the same cloud.
func (p *planner) checkAccount(ctx context.Context, n *Node) {
	if n.Kind != Account || n.ID != "" {
		return
	}
	// Ignore folders that the caller may not read. The server checks the name again anyway.
	denied := p.denied
	for _, f := range p.children(ctx, n.enclosing(Cloud), Folder) {
		if other := p.find(ctx, f, Account, n.Name); f != n.Parent && other != nil {
			p.errorAt(n.Declared.Position, "there is already a %s; the names of service accounts are unique in a cloud", other)
			break
		}
	}
	p.denied = denied
}

// checkRole records an error if n is a custom role that has an unknown permission, or the name of a
// predefined role.
func (p *planner) checkRole(n *Node) {
	if n.Kind != Role {
		return
	}
	if _, ok := p.Catalog.Role(n.Name); ok {
		p.errorAt(n.Declared.Position, "there is a predefined role %s; use another name", n.Name)
	}
	for _, permission := range n.List("permissions") {
		if !p.Catalog.HasPermission(permission) {
			p.errorAt(n.Declared.Position, "role %s: unknown permission %q; \"pemba iam get role/ROLE\" shows the permissions of a role", n.Name, permission)
		}
	}
}

// changeMembers returns the steps that add and remove members of a group.
func (p *planner) changeMembers(ctx context.Context, node *Node) []*Step {
	if node.Declared.Members == nil {
		return nil
	}

	isMember := map[string]bool{}
	want := map[string]bool{}
	current := p.unmappedMembers(ctx, node)
	for _, who := range current {
		isMember[who.key()] = true
	}

	var add, remove []Subject
	for _, m := range node.Declared.Members {
		who, ok := p.resolveSubject(ctx, node, m)
		if !ok {
			continue
		}
		switch {
		case who.Type == "group" || who.Type == systemType:
			p.errorAt(m.Position, "%s: only users and service accounts can be members of a group", m.Text)
		case !isMember[who.key()] && !want[who.key()]:
			add = append(add, who)
		}
		want[who.key()] = true
	}

	for _, who := range current {
		if want[who.key()] {
			continue
		}
		who = p.loadSubject(ctx, node, who)
		switch {
		case !p.Prune:
			p.Unlisted++
		case p.isCaller(who):
			p.keep("%s in %s: it runs this command", who.textIn(node), node)
		default:
			remove = append(remove, who)
		}
	}

	return splitIntoSteps(node, Members, add, remove, func(s *Step) (*[]Subject, *[]Subject) { return &s.AddMembers, &s.RemoveMembers })
}

// keep adds a message to Plan.Kept that explains why a removal is skipped.
func (p *planner) keep(format string, args ...any) {
	p.Kept = append(p.Kept, "keep "+fmt.Sprintf(format, args...))
}

// splitIntoSteps divides additions and removals into steps of at most maxDeltas changes, with the additions
// first. The callback selects the two Step fields in which to store them.
func splitIntoSteps[T any](n *Node, action Action, add, remove []T, fields func(*Step) (*[]T, *[]T)) []*Step {
	var steps []*Step
	for len(add)+len(remove) > 0 {
		s := &Step{Action: action, Node: n}
		adds, removes := fields(s)
		i := min(len(add), maxDeltas)
		j := min(len(remove), maxDeltas-i)
		*adds, *removes = add[:i], remove[:j]
		add, remove = add[i:], remove[j:]
		steps = append(steps, s)
	}
	return steps
}
