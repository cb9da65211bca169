package workload

import (
	"strconv"

	"github.com/pemba-authz/pemba/tuple"
)

const docsSchema = `definition user {}

definition group {
	relation member: user | group#member
}

definition folder {
	relation parent: folder
	relation owner: user
	relation editor: user | group#member
	relation viewer: user | group#member

	permission edit = owner + editor + parent->edit
	permission view = viewer + edit + parent->view
}

definition document {
	relation folder: folder
	relation owner: user
	relation editor: user | group#member
	relation viewer: user | group#member
	relation banned: user | group#member

	permission edit = (owner + editor + folder->edit) - banned
	permission view = (viewer + owner + editor + folder->view) - banned
	permission share = edit & folder->edit
}
`

// docs is a workload in which companies share documents. Each company has users in nested groups, a tree of
// folders, and documents in those folders. A quarter of the innermost groups have no access to anything.
// Their users have as many group memberships as everyone else.
//
// IDs have the form "c<company>-<letter><number>". The letter is u for a user, g for a group, f for a folder
// and d for a document.
type docs struct {
	seed       uint64
	allowed    float64
	companies  []company
	queryCount uint64 // number of queries
}

// A company holds the sizes of one company in the docs workload.
type company struct {
	users, folders int
	groups         groupTree
	documents      int
	// lastDocumentTuples is the number of tuples of the last document, which may be truncated to fit the
	// tuple budget.
	lastDocumentTuples int
	// Only the first grantedLeaves innermost groups are granted any access.
	grantedLeaves int
	// The root folder is shared with one large group. That group is chosen from the first wideGroups groups
	// on level wideLevel of the group tree.
	wideLevel, wideGroups int
}

const (
	// foldersInFolder is the number of subfolders of each folder.
	foldersInFolder = 4
	// minLeaves is the minimum number of groups on the last level.
	minLeaves = 8
)

func newDocs(p Plan) *docs {
	ds := &docs{seed: p.Seed, allowed: p.Allowed, companies: make([]company, p.Parts)}
	remaining := p.Tuples
	for i := range ds.companies {
		budget := remaining / (len(ds.companies) - i)
		remaining -= budget
		ds.plan(i, budget, p)
	}
	first := ds.companies[0]
	ds.queryCount = uint64(len(ds.companies)) * uint64(first.documents) * uint64(first.users) * uint64(len(docsPermissions))
	return ds
}

// plan chooses the sizes of the i-th company so that it has exactly budget tuples.
func (ds *docs) plan(i, budget int, p Plan) {
	c := &ds.companies[i]
	// The sizes grow with the budget, but have minimums so that small companies keep their shape.
	c.users = max(50, budget*6/100)
	c.folders = max(10, budget/50)
	c.groups = newGroupTree(p.Depth, p.Width, c.users/10)
	c.groups.widen(minLeaves)
	c.grantedLeaves = c.groups.leaves() * 3 / 4

	// Find large groups to share the root folder with. Use the first level that has at least nine groups.
	// Exclude the groups at the end of that level that contain users who must not have access. If that
	// excludes every group, use the innermost groups instead.
	for c.wideLevel < c.groups.lastLevel() && c.groups.sizes[c.wideLevel] < 9 {
		c.wideLevel++
	}
	c.wideGroups = c.groups.sizes[c.wideLevel]
	for c.wideGroups > 0 {
		if _, to := c.groups.leavesBelow(c.wideLevel, c.wideGroups-1); to <= c.grantedLeaves {
			break
		}
		c.wideGroups--
	}
	if c.wideGroups == 0 {
		c.wideLevel = c.groups.lastLevel()
		c.wideGroups = c.grantedLeaves
	}
	ds.planDocuments(i, budget)
}

// planDocuments decides how many documents company i has. The documents use whatever part of the tuple budget
// is left after the groups and folders.
func (ds *docs) planDocuments(i, budget int) {
	c := &ds.companies[i]
	for g := range c.groups.groups {
		budget -= len(ds.group(i, g))
	}
	for f := range c.folders {
		budget -= len(ds.folder(i, f))
	}
	c.documents, c.lastDocumentTuples = fillBudget(budget, func(d int) int { return len(ds.untruncatedTuples(i, d)) })
}

func (ds *docs) Schema() (string, error) { return docsSchema, nil }

func (ds *docs) id(c int, letter byte, n int) string { return id("c"+strconv.Itoa(c), letter, n) }

func (ds *docs) user(c, n int) tuple.Subject {
	return tuple.Subject{Type: "user", ID: ds.id(c, 'u', n)}
}

func (ds *docs) object(c int, typ string, letter byte, n int) tuple.Object {
	return tuple.Object{Type: typ, ID: ds.id(c, letter, n)}
}

// A grantee is the user or group that receives a grant. n is the number of that user or group, or negative
// for nobody.
type grantee struct {
	group bool
	n     int
}

var noGrantee = grantee{n: -1}

// add adds a tuple that grants the relation to g. It does nothing if g is nobody or the tuple already exists.
func (ds *docs) add(t *objectTuples, c int, relation string, g grantee) {
	if g.n < 0 {
		return
	}
	if g.group {
		t.addNew(relation, userset(ds.object(c, "group", 'g', g.n)))
	} else {
		t.addNew(relation, ds.user(c, g.n))
	}
}

// user returns a random user whose primary group is the n-th group of the last level.
func (c *company) user(n int, r *attributeRand) int {
	leaves := c.groups.leaves()
	return n + leaves*r.intN((c.users-n+leaves-1)/leaves)
}

// grantedUser returns a random user from the groups that have access to something.
func (c *company) grantedUser(r *attributeRand) grantee {
	return grantee{n: c.user(r.intN(c.grantedLeaves), r)}
}

// ungrantedUser returns a random user from the groups that have no access.
func (c *company) ungrantedUser(r *attributeRand) int {
	return c.user(c.grantedLeaves+r.intN(c.groups.leaves()-c.grantedLeaves), r)
}

// team returns a random innermost group that has access to something.
func (c *company) team(r *attributeRand) grantee {
	return grantee{group: true, n: c.groups.starts[c.groups.lastLevel()] + r.intN(c.grantedLeaves)}
}

// group returns the tuples of group g of company c. Every user has a primary group on the last
// level, and some users are also in a second group.
func (ds *docs) group(c, g int) []tuple.Tuple {
	company := &ds.companies[c]
	t := objectTuples{object: ds.object(c, "group", 'g', g)}
	company.groups.eachSubgroup(g, func(g int) { t.add("member", userset(ds.object(c, "group", 'g', g))) })
	level, n := company.groups.locate(g)
	if level < company.groups.lastLevel() {
		return t.tuples
	}
	for u := n; u < company.users; u += company.groups.leaves() {
		t.add("member", ds.user(c, u))
	}
	// Add up to 25 % more members. A group with access takes only users who already have access, and a group
	// without access takes only users who have none. This keeps the two sets of users separate.
	d := newAttributeRand(ds.seed, c, 'g', g)
	for range len(t.tuples) / 4 {
		u := company.ungrantedUser(&d)
		if n < company.grantedLeaves {
			u = company.grantedUser(&d).n
		}
		t.addNew("member", ds.user(c, u))
	}
	return t.tuples
}

// parent returns the parent of folder f, or -1 if f is the outermost folder.
func parent(f int) int {
	if f == 0 {
		return -1
	}
	return (f - 1) / foldersInFolder
}

// folderGrants returns the owner, editor and viewer of folder f in company c.
func (ds *docs) folderGrants(c, f int) (owner, editor, viewer grantee) {
	company := &ds.companies[c]
	d := newAttributeRand(ds.seed, c, 'f', f)
	owner = company.grantedUser(&d)
	editor = company.team(&d)
	viewer = company.grantedUser(&d)
	switch {
	case parent(f) < 0:
		viewer = grantee{group: true, n: company.groups.starts[company.wideLevel] + d.intN(company.wideGroups)}
	case d.oneIn(2):
		viewer = company.team(&d)
	}
	return owner, editor, viewer
}

func (ds *docs) folder(c, f int) []tuple.Tuple {
	t := objectTuples{object: ds.object(c, "folder", 'f', f)}
	if above := parent(f); above >= 0 {
		t.add("parent", asSubject(ds.object(c, "folder", 'f', above)))
	}
	owner, editor, viewer := ds.folderGrants(c, f)
	ds.add(&t, c, "owner", owner)
	ds.add(&t, c, "editor", editor)
	ds.add(&t, c, "viewer", viewer)
	return t.tuples
}

// documentGrants returns the folder that contains document n, and the grantees of each of the document's
// relations.
func (ds *docs) documentGrants(c, n int) (folder int, owner grantee, editors, viewers [2]grantee, banned grantee) {
	company := &ds.companies[c]
	d := newAttributeRand(ds.seed, c, 'd', n)
	folder = d.intN(company.folders)
	owner = company.grantedUser(&d)
	// sometimes calls draw with probability 1/chance. Otherwise it returns noGrantee.
	sometimes := func(chance int, draw func(*attributeRand) grantee) grantee {
		if w := draw(&d); d.oneIn(chance) {
			return w
		}
		return noGrantee
	}
	editors = [2]grantee{sometimes(3, company.grantedUser), sometimes(3, company.team)}
	viewers = [2]grantee{sometimes(2, company.grantedUser), sometimes(3, company.team)}
	banned = sometimes(20, company.grantedUser)
	if banned == noGrantee {
		banned = sometimes(40, company.team)
	}
	return folder, owner, editors, viewers, banned
}

// untruncatedTuples returns all tuples of document n of company c, even if they exceed the tuple budget.
func (ds *docs) untruncatedTuples(c, n int) []tuple.Tuple {
	t := objectTuples{object: ds.object(c, "document", 'd', n)}
	folder, owner, editors, viewers, banned := ds.documentGrants(c, n)
	t.add("folder", asSubject(ds.object(c, "folder", 'f', folder)))
	ds.add(&t, c, "owner", owner)
	for i := range editors {
		ds.add(&t, c, "editor", editors[i])
		ds.add(&t, c, "viewer", viewers[i])
	}
	ds.add(&t, c, "banned", banned)
	return t.tuples
}

// document returns the tuples of document n of company c. The last document is truncated to fit the tuple
// budget.
func (ds *docs) document(c, n int) []tuple.Tuple {
	company := &ds.companies[c]
	if n >= company.documents {
		return nil
	}
	tuples := ds.untruncatedTuples(c, n)
	if n == company.documents-1 {
		tuples = tuples[:company.lastDocumentTuples]
	}
	return tuples
}

func (ds *docs) Tuples(yield func(tuple.Tuple) bool) {
	for c := range ds.companies {
		company := &ds.companies[c]
		if !yieldObjects(company.groups.groups, func(g int) []tuple.Tuple { return ds.group(c, g) }, yield) ||
			!yieldObjects(company.folders, func(f int) []tuple.Tuple { return ds.folder(c, f) }, yield) ||
			!yieldObjects(company.documents, func(d int) []tuple.Tuple { return ds.document(c, d) }, yield) {
			return
		}
	}
}

func (ds *docs) TupleSource(int) func(tuple.Object) []tuple.Tuple {
	return func(o tuple.Object) []tuple.Tuple {
		c, letter, n, ok := parseID(o.ID)
		if !ok || c >= len(ds.companies) {
			return nil
		}
		switch company := &ds.companies[c]; {
		case letter == 'g' && n < company.groups.groups:
			return ds.group(c, n)
		case letter == 'f' && n < company.folders:
			return ds.folder(c, n)
		case letter == 'd':
			return ds.document(c, n)
		}
		return nil
	}
}

func (ds *docs) Scratch(object, subject string) tuple.Tuple {
	return tuple.Tuple{
		Object:   tuple.Object{Type: "document", ID: object},
		Relation: "viewer",
		Subject:  tuple.Subject{Type: "user", ID: subject},
	}
}
