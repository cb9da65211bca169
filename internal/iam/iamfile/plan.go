package iamfile

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/iam"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
)

// Options of a plan.
type Options struct {
	Catalogue *catalogue.Catalogue
	Caller    iam.Subject // who will make the changes
	Prune     bool        // delete what the files do not list, in the sections that they have
	DryRun    bool        // the caller may lack permissions for the changes
}

// Plan has the changes after which the server has what the files declare.
type Plan struct {
	Steps []*Step

	// Kept says what is not removed, and why.
	Kept []string

	// Unlisted is the number of things that Prune would delete.
	Unlisted int
}

// Errors are all mistakes in files.
type Errors []Error

func (m Errors) Error() string {
	var lines []string
	for _, one := range m {
		lines = append(lines, one.Error())
	}
	return strings.Join(lines, "\n")
}

// planner makes a plan.
type planner struct {
	*tree
	Options
	Plan
	errs       Errors
	declared   []*Node            // parents before what they contain
	referenced map[*Node]Position // by an access binding or as a member
	owners     map[*Node]map[string]bool
	granted    map[*Node]bool // custom roles, nil = not known yet
}

// NewPlan compares declarations with the data of a server. Its error is of type Mistakes if the
// files are wrong, and of type MissingPermissions if the caller may not read what they declare
// or make the changes.
func NewPlan(ctx context.Context, server Server, files []*Declaration, o Options) (*Plan, error) {
	p := &planner{tree: newTree(server), Options: o, referenced: map[*Node]Position{}, owners: map[*Node]map[string]bool{}}
	slices.SortStableFunc(files, func(a, b *Declaration) int { return cmp.Compare(len(a.Path), len(b.Path)) })
	for _, d := range files {
		if parent := p.parentOf(ctx, d); parent != nil {
			p.declare(ctx, parent, d)
		}
	}
	var last []*Step // members and access bindings, when everything exists
	for _, n := range p.declared {
		p.change(ctx, n)
		last = append(last, p.changeMembers(ctx, n)...)
		last = append(last, p.changeCredentials(ctx, n)...)
		last = append(last, p.changeGroupMapping(ctx, n)...)
	}
	for _, n := range p.declared {
		last = append(last, p.changeBindings(ctx, n)...)
	}
	p.Steps = append(p.Steps, last...)
	p.prune(ctx)
	return &p.Plan, p.problem(ctx)
}

// problem returns why the plan cannot be carried out. If the caller cannot read something, mistakes
// do not count: they may only follow from that.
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

func (p *planner) errorAt(at Position, format string, args ...any) {
	p.errs = append(p.errs, Error{at, fmt.Sprintf(format, args...)})
}

// parentOf finds the parent of something that a file declares by its path.
func (p *planner) parentOf(ctx context.Context, d *Declaration) *Node {
	n := p.root
	for i, name := range d.Path[:len(d.Path)-1] {
		in := n
		if n = p.find(ctx, in, levels[i], name); n == nil {
			p.errorAt(d.Position, "there is no %s %s that you may view; correct the name or declare it", levels[i].Noun, strings.Join(d.Path[:i+1], "/"))
			return nil
		}
	}
	return n
}

// declare adds a declaration to the tree.
func (p *planner) declare(ctx context.Context, in *Node, d *Declaration) {
	n := p.find(ctx, in, d.Kind, d.Name())
	switch {
	case n == nil && d.Kind == Organization:
		if p.err == nil {
			p.errorAt(d.Position, "there is no organization %s that you may view; an operator can create it: pemba iam organization create %s --key-file FILE", d.Name(), d.Name())
		}
		return
	case n == nil:
		n = &Node{Kind: d.Kind, Name: d.Name()}
		in.add(n)
	case n.Want != nil:
		p.errorAt(d.Position, "duplicate %s; it is already declared in %s", n, n.Want.Position)
		return
	case n.Deleting:
		p.errorAt(d.Position, "%s will be deleted; cancel that first (pemba iam operation list, pemba iam operation cancel)", n)
		return
	}
	n.Want = d
	p.declared = append(p.declared, n)
	for _, k := range d.Kind.Below {
		for _, below := range d.Below[k] {
			p.declare(ctx, n, below)
		}
	}
}

// change plans to create or update a node.
func (p *planner) change(ctx context.Context, n *Node) {
	if len(n.Kind.Fields) > 0 {
		p.complete(ctx, n)
	}
	p.checkRole(n)
	p.checkAccount(ctx, n)
	if n.ID == "" {
		for _, f := range n.Kind.Fields {
			if f.Needed && len(items(n.Want.Fields[f.Name])) == 0 {
				p.errorAt(n.Want.Position, "%s needs the field %s", n, f.Name)
			}
		}
		p.Steps = append(p.Steps, &Step{Action: Create, Node: n})
		return
	}
	s := &Step{Action: Update, Node: n}
	for _, f := range n.Kind.Fields {
		next, set := n.Want.Fields[f.Name]
		switch {
		case !set || f.isSame(f.before(n, next), next):
		case f.Fixed:
			p.errorAt(n.Want.Position, "the %s of %s cannot change from %v to %v; declare it under another name", f.Name, n, n.Now[f.Name], next)
		default:
			s.Fields = append(s.Fields, f.Name)
		}
	}
	if len(s.Fields) > 0 {
		p.Steps = append(p.Steps, s)
	}
}

// checkAccount refuses a new service account whose name another folder of the cloud has.
func (p *planner) checkAccount(ctx context.Context, n *Node) {
	if n.Kind != Account || n.ID != "" {
		return
	}
	denied := p.denied // the server knows the other folders in any case
	for _, f := range p.below(ctx, n.above(Cloud), Folder) {
		if other := p.find(ctx, f, Account, n.Name); f != n.Parent && other != nil {
			p.errorAt(n.Want.Position, "there is already a %s; the names of service accounts are unique in a cloud", other)
			break
		}
	}
	p.denied = denied
}

// checkRole checks a custom role against the catalogue.
func (p *planner) checkRole(n *Node) {
	if n.Kind != Role {
		return
	}
	if _, ok := p.Catalogue.Role(n.Name); ok {
		p.errorAt(n.Want.Position, "there is a predefined role %s; use another name", n.Name)
	}
	for _, permission := range n.List("permissions") {
		if !p.Catalogue.HasPermission(permission) {
			p.errorAt(n.Want.Position, "role %s: unknown permission %q; \"pemba iam role get\" shows the permissions of a role", n.Name, permission)
		}
	}
}

// changeMembers plans to change the members of a group.
func (p *planner) changeMembers(ctx context.Context, n *Node) []*Step {
	if n.Want.Members == nil {
		return nil
	}
	is, want := map[string]bool{}, map[string]bool{}
	now := p.unmappedMembers(ctx, n)
	for _, who := range now {
		is[who.key()] = true
	}
	var add, remove []Subject
	for _, m := range n.Want.Members {
		who, ok := p.resolve(ctx, n, m)
		if !ok {
			continue
		}
		switch {
		case who.Type == "group" || who.Type == systemType:
			p.errorAt(m.Position, "%s: only users and service accounts can be members of a group", m.Text)
		case !is[who.key()] && !want[who.key()]:
			add = append(add, who)
		}
		want[who.key()] = true
	}
	for _, who := range now {
		if !want[who.key()] {
			who = p.named(ctx, n, who)
		}
		switch {
		case want[who.key()]:
		case !p.Prune:
			p.Unlisted++
		case p.isCaller(who):
			p.keep("%s in %s: it runs this command", who.textIn(n), n)
		default:
			remove = append(remove, who)
		}
	}
	return chunks(n, Members, add, remove, func(s *Step) (*[]Subject, *[]Subject) { return &s.AddMembers, &s.RemoveMembers })
}

func (p *planner) keep(format string, args ...any) {
	p.Kept = append(p.Kept, "keep "+fmt.Sprintf(format, args...))
}

// chunks divides changes into steps of at most maxDeltas.
func chunks[T any](n *Node, action Action, add, remove []T, fields func(*Step) (*[]T, *[]T)) []*Step {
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
