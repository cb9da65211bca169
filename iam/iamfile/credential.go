package iamfile

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/iam"
)

// A Credential is a federated credential. It lets one workload of a workload identity federation
// act as a service account.
type Credential struct {
	// ID is empty if the credential does not exist on the server yet.
	ID         string
	Federation *Node
	// Workload is the subject that the federation's issuer puts into the workload's tokens.
	Workload string
}

// textIn formats the credential as "FEDERATION SUBJECT", for use in the given account's declaration. The
// federation name is qualified by its folder and cloud if they differ from the account's.
func (c *Credential) textIn(account *Node) string {
	name := c.Federation.Name
	if folder := c.Federation.Parent; folder != account.Parent {
		name = folder.Name + "/" + name
		if cloud := folder.Parent; cloud != account.enclosing(Cloud) {
			name = cloud.Name + "/" + name
		}
	}
	return name + " " + c.Workload
}

// credentials reads the federated credentials of an account. It leaves out a credential if the
// caller may not see its federation.
func (t *tree) credentials(ctx context.Context, account *Node) []*Credential {
	if account.ID == "" || t.err != nil {
		return nil
	}
	all, err := t.server.Credentials(ctx, account)
	if t.failed(account, err) {
		return nil
	}
	var out []*Credential
	for _, c := range all {
		if t.byID[c.Federation.ID] == nil {
			// The federation may be in any folder, so load them all. Ignore folders that the caller may not
			// read.
			denied := t.denied
			t.loadAll(ctx, account.enclosing(Organization), WorkloadFederation)
			t.denied = denied
		}
		c.Federation = t.byID[c.Federation.ID]
		if c.Federation != nil {
			out = append(out, c)
		}
	}
	return out
}

// resolveCredential parses a credential from an account's declaration and looks up its federation. On
// failure, it records an error and returns nil.
func (p *planner) resolveCredential(ctx context.Context, account *Node, ref Reference) *Credential {
	name, workload, ok := strings.Cut(ref.Text, " ")
	path := strings.Split(name, "/")
	if !ok || len(path) > 3 {
		p.errorAt(ref.Position, "%q: expected FEDERATION SUBJECT, for example github repo:acme/shop:ref:refs/heads/main", ref.Text)
		return nil
	}

	// The path is NAME, FOLDER/NAME or CLOUD/FOLDER/NAME. The folder and cloud default to the account's own.
	scope := account.Parent
	if len(path) == 3 {
		scope = p.find(ctx, account.enclosing(Organization), Cloud, path[0])
	} else if len(path) == 2 {
		scope = account.enclosing(Cloud)
	}
	if scope != nil && len(path) > 1 {
		scope = p.find(ctx, scope, Folder, path[len(path)-2])
	}
	var f *Node
	if scope != nil {
		f = p.find(ctx, scope, WorkloadFederation, path[len(path)-1])
	}
	if f == nil {
		p.errorAt(ref.Position, "there is no workload identity federation %s; declare it, or write FOLDER/NAME or CLOUD/FOLDER/NAME if it is elsewhere", name)
		return nil
	}
	p.referenced[f] = ref.Position
	return &Credential{Federation: f, Workload: workload}
}

// changeCredentials returns the steps that add and remove the federated credentials of the account n.
func (p *planner) changeCredentials(ctx context.Context, n *Node) []*Step {
	if n.Declared.Credentials == nil {
		return nil
	}

	existing := map[string]*Credential{}
	for _, c := range p.credentials(ctx, n) {
		existing[c.textIn(n)] = c
	}

	want := map[string]bool{}
	var steps []*Step
	for _, m := range n.Declared.Credentials {
		c := p.resolveCredential(ctx, n, m)
		if c == nil {
			continue
		}
		if text := c.textIn(n); !want[text] {
			want[text] = true
			if existing[text] == nil {
				steps = append(steps, &Step{Action: Link, Node: n, Credential: c})
			}
		}
	}

	// Remove the credentials that the declaration does not list.
	for _, text := range sortedKeys(existing) {
		switch {
		case want[text]:
			// The credential is declared, so it stays.
		case !p.Prune:
			p.Unlisted++
		case n.ID == p.Caller.ID:
			p.keep("federated credential %s of %s: it runs this command", text, n)
		default:
			steps = append(steps, &Step{Action: Unlink, Node: n, Credential: existing[text]})
		}
	}
	return steps
}

// signsInCaller reports whether the caller is a service account that can sign in through the given
// workload identity federation.
func (p *planner) signsInCaller(ctx context.Context, federation *Node) bool {
	if p.Caller.Type != iam.ServiceAccount {
		return false
	}
	all, err := p.server.Credentials(ctx, &Node{Kind: Account, ID: p.Caller.ID})
	// Planning does not require permission to list the caller's credentials, so ignore a denial. Any other
	// error fails the plan.
	if _, isDenied := errors.AsType[*Denied](err); isDenied || p.failed(federation, err) {
		return false
	}
	return slices.ContainsFunc(all, func(c *Credential) bool { return c.Federation.ID == federation.ID })
}
