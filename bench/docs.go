package bench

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

// docs are companies that share documents. Each company has users in nested groups,
// a tree of folders, and documents in folders. The last quarter of the groups has no
// access to anything, but its users are in as many groups as all others. IDs are
// "c<company>-<letter><number>", with the letters u user, g group, f folder, d
// document.
type docs struct {
	seed      uint64
	allowed   float64
	companies []company
	all       uint64 // number of questions
}

type company struct {
	users, folders   int
	groups           groupTree
	documents        int
	last             int // number of tuples of the last document
	granted          int // the first groups of the last level; only these have access to anything
	wide, wideGroups int // level of the groups with access to an outermost folder; number of those that contain only groups with access
}

const (
	foldersInFolder = 4 // folders per folder
	minLeaves       = 8 // minimum number of groups on the last level
)

func newDocs(p Plan) *docs {
	s := &docs{seed: p.Seed, allowed: p.Allowed, companies: make([]company, p.Parts)}
	left := p.Tuples
	for i := range s.companies {
		budget := left / (len(s.companies) - i)
		left -= budget
		s.plan(i, budget, p)
	}
	per := s.companies[0]
	s.all = uint64(len(s.companies)) * uint64(per.documents) * uint64(per.users) * uint64(len(docsPermissions))
	return s
}

// plan sizes the i-th company to exactly budget tuples.
func (s *docs) plan(i, budget int, p Plan) {
	c := &s.companies[i]
	c.users, c.folders = max(50, budget*6/100), max(10, budget/50)
	c.groups = newGroupTree(p.Depth, p.Width, c.users/10)
	c.groups.widen(minLeaves)
	c.granted = c.groups.leaves() * 3 / 4
	for c.wide < c.groups.last() && c.groups.sizes[c.wide] < 9 {
		c.wide++
	}
	c.wideGroups = c.groups.sizes[c.wide]
	for c.wideGroups > 0 {
		if _, to := c.groups.leavesBelow(c.wide, c.wideGroups-1); to <= c.granted {
			break
		}
		c.wideGroups--
	}
	if c.wideGroups == 0 {
		c.wide, c.wideGroups = c.groups.last(), c.granted
	}
	s.planDocuments(i, budget)
}

// planDocuments uses the rest of the budget for documents.
func (s *docs) planDocuments(i, budget int) {
	c := &s.companies[i]
	for g := range c.groups.groups {
		budget -= len(s.group(i, g))
	}
	for f := range c.folders {
		budget -= len(s.folder(i, f))
	}
	c.documents, c.last = fill(budget, func(d int) int { return len(s.allTuples(i, d)) })
}

func (s *docs) schema() (string, error) { return docsSchema, nil }

func (s *docs) id(c int, letter byte, n int) string { return id("c"+strconv.Itoa(c), letter, n) }

func (s *docs) user(c, n int) tuple.Subject {
	return tuple.Subject{Type: "user", ID: s.id(c, 'u', n)}
}

func (s *docs) object(c int, typ string, letter byte, n int) tuple.Object {
	return tuple.Object{Type: typ, ID: s.id(c, letter, n)}
}

// grantee is a user, or the members of a group; n = -1 means none.
type grantee struct {
	group bool
	n     int
}

var noGrantee = grantee{n: -1}

// add adds a tuple for w, unless w is the zero subject or already has the relation.
func (s *docs) add(p *objectTuples, c int, relation string, w grantee) {
	switch {
	case w.n < 0:
	case w.group:
		p.addNew(relation, userset(s.object(c, "group", 'g', w.n)))
	default:
		p.addNew(relation, s.user(c, w.n))
	}
}

// user returns a random user of the n-th group of the last level, excluding second
// memberships.
func (c *company) user(n int, d *attributeRand) int {
	leaves := c.groups.leaves()
	return n + leaves*d.intN((c.users-n+leaves-1)/leaves)
}

// grantedUser returns a random user with access to something, outsider one without.
func (c *company) grantedUser(d *attributeRand) grantee {
	return grantee{n: c.user(d.intN(c.granted), d)}
}
func (c *company) ungrantedUser(d *attributeRand) int {
	return c.user(c.granted+d.intN(c.groups.leaves()-c.granted), d)
}

// team returns a random group that contains only users.
func (c *company) team(d *attributeRand) grantee {
	return grantee{true, c.groups.starts[c.groups.last()] + d.intN(c.granted)}
}

// group returns the tuples of a group. Every user is in one group of the last level,
// some are in a second one.
func (s *docs) group(c, g int) []tuple.Tuple {
	of := &s.companies[c]
	p := objectTuples{object: s.object(c, "group", 'g', g)}
	of.groups.below(g, func(g int) { p.add("member", userset(s.object(c, "group", 'g', g))) })
	level, n := of.groups.locate(g)
	if level < of.groups.last() {
		return p.tuples
	}
	for u := n; u < of.users; u += of.groups.leaves() {
		p.add("member", s.user(c, u))
	}
	d := newAttributeRand(s.seed, c, 'g', g)
	for range len(p.tuples) / 4 {
		u := of.ungrantedUser(&d)
		if n < of.granted {
			u = of.grantedUser(&d).n
		}
		p.addNew("member", s.user(c, u))
	}
	return p.tuples
}

// parent returns the parent of folder f, -1 for the outermost folder.
func parent(f int) int {
	if f == 0 {
		return -1
	}
	return (f - 1) / foldersInFolder
}

// folderGrants returns the subjects with a relation on a folder.
func (s *docs) folderGrants(c, f int) (owner, editor, viewer grantee) {
	of := &s.companies[c]
	d := newAttributeRand(s.seed, c, 'f', f)
	owner, editor, viewer = of.grantedUser(&d), of.team(&d), of.grantedUser(&d)
	switch {
	case parent(f) < 0:
		viewer = grantee{true, of.groups.starts[of.wide] + d.intN(of.wideGroups)}
	case d.oneIn(2):
		viewer = of.team(&d)
	}
	return owner, editor, viewer
}

func (s *docs) folder(c, f int) []tuple.Tuple {
	p := objectTuples{object: s.object(c, "folder", 'f', f)}
	if above := parent(f); above >= 0 {
		p.add("parent", plain(s.object(c, "folder", 'f', above)))
	}
	owner, editor, viewer := s.folderGrants(c, f)
	s.add(&p, c, "owner", owner)
	s.add(&p, c, "editor", editor)
	s.add(&p, c, "viewer", viewer)
	return p.tuples
}

// documentGrants returns a document's folder and the subjects with a relation on it.
func (s *docs) documentGrants(c, n int) (folder int, owner grantee, editors, viewers [2]grantee, banned grantee) {
	of := &s.companies[c]
	d := newAttributeRand(s.seed, c, 'd', n)
	folder, owner = d.intN(of.folders), of.grantedUser(&d)
	sometimes := func(chance int, draw func(*attributeRand) grantee) grantee {
		if w := draw(&d); d.oneIn(chance) {
			return w
		}
		return noGrantee
	}
	editors = [2]grantee{sometimes(3, of.grantedUser), sometimes(3, of.team)}
	viewers = [2]grantee{sometimes(2, of.grantedUser), sometimes(3, of.team)}
	if banned = sometimes(20, of.grantedUser); banned == noGrantee {
		banned = sometimes(40, of.team)
	}
	return folder, owner, editors, viewers, banned
}

// allTuples returns all tuples of a document, ignoring the budget.
func (s *docs) allTuples(c, n int) []tuple.Tuple {
	p := objectTuples{object: s.object(c, "document", 'd', n)}
	folder, owner, editors, viewers, banned := s.documentGrants(c, n)
	p.add("folder", plain(s.object(c, "folder", 'f', folder)))
	s.add(&p, c, "owner", owner)
	for i := range editors {
		s.add(&p, c, "editor", editors[i])
		s.add(&p, c, "viewer", viewers[i])
	}
	s.add(&p, c, "banned", banned)
	return p.tuples
}

func (s *docs) document(c, n int) []tuple.Tuple {
	of := &s.companies[c]
	if n >= of.documents {
		return nil
	}
	tuples := s.allTuples(c, n)
	if n == of.documents-1 {
		tuples = tuples[:of.last]
	}
	return tuples
}

func (s *docs) tuples(yield func(tuple.Tuple) bool) {
	for c := range s.companies {
		of := &s.companies[c]
		if !yieldPages(of.groups.groups, func(g int) []tuple.Tuple { return s.group(c, g) }, yield) ||
			!yieldPages(of.folders, func(f int) []tuple.Tuple { return s.folder(c, f) }, yield) ||
			!yieldPages(of.documents, func(d int) []tuple.Tuple { return s.document(c, d) }, yield) {
			return
		}
	}
}

func (s *docs) tupleSource(int) func(tuple.Object) []tuple.Tuple {
	return func(o tuple.Object) []tuple.Tuple {
		c, letter, n, ok := number(o.ID)
		if !ok || c >= len(s.companies) {
			return nil
		}
		switch of := &s.companies[c]; {
		case letter == 'g' && n < of.groups.groups:
			return s.group(c, n)
		case letter == 'f' && n < of.folders:
			return s.folder(c, n)
		case letter == 'd':
			return s.document(c, n)
		}
		return nil
	}
}

func (s *docs) scratch(object, subject string) tuple.Tuple {
	return tuple.Tuple{Object: tuple.Object{Type: "document", ID: object}, Relation: "viewer",
		Subject: tuple.Subject{Type: "user", ID: subject}}
}
