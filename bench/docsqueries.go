package bench

// docsPermissions lists the permissions that the docs workload checks, with the probability of each.
var docsPermissions = []struct {
	name   string
	chance float64
}{{"view", 0.6}, {"edit", 0.3}, {"share", 0.1}}

// Some checks that are meant to be allowed turn out to be denied, because the user is banned or the
// document's tuples were truncated. bannedShare estimates the fraction of such checks, so that the generator
// can compensate.
const bannedShare = 0.04

func (s *docs) total() uint64 { return s.queryCount }

// query returns a query about a document and a user of the same company. The user either has
// been granted access or comes from the groups that have no access at all.
func (s *docs) query(n uint64) Query {
	d := newAttributeRand(s.seed, int(n))
	c := d.intN(len(s.companies))
	company := &s.companies[c]
	document := d.intN(company.documents)
	// Choose the permission according to its probability.
	x := d.float()
	permission := docsPermissions[0].name
	for _, p := range docsPermissions {
		permission = p.name
		if x < p.chance {
			break
		}
		x -= p.chance
	}
	user := company.ungrantedUser(&d)
	if d.float() < s.allowed/(1-bannedShare) {
		user = s.member(c, s.grantee(c, document, permission, &d), &d)
	}
	return Query{
		Object:     s.object(c, "document", 'd', document),
		Permission: permission,
		Subject:    s.user(c, user),
		part:       c,
	}
}

// grantee returns a random subject that was granted a permission on a document, either directly or
// on one of the folders above it. The subject may still be banned.
func (s *docs) grantee(c, document int, permission string, d *attributeRand) grantee {
	folder, owner, editors, viewers, _ := s.documentGrants(c, document)
	// The "share" permission is granted only through folders. For other permissions, use a folder's grant
	// half of the time.
	if permission == "share" || d.oneIn(2) {
		return s.folderGrantee(c, folder, permission == "view", d)
	}
	candidates := []grantee{owner, editors[0], editors[1]}
	if permission == "view" {
		candidates = append(candidates, viewers[0], viewers[1])
	}
	// Avoid the grants of the last document, because its tuples may have been truncated.
	if w := candidates[d.intN(len(candidates))]; w != noGrantee && document != s.companies[c].documents-1 {
		return w
	}
	return s.folderGrantee(c, folder, permission == "view", d)
}

// folderGrantee returns a random subject that may edit or view folder f.
func (s *docs) folderGrantee(c, f int, view bool, d *attributeRand) grantee {
	for parent(f) >= 0 && d.oneIn(2) {
		f = parent(f)
	}
	owner, editor, viewer := s.folderGrants(c, f)
	candidates := []grantee{owner, editor, viewer}
	if !view {
		candidates = candidates[:2]
	}
	return candidates[d.intN(len(candidates))]
}

// member resolves w to a user number. If w is a group, it picks a random member.
func (s *docs) member(c int, w grantee, d *attributeRand) int {
	if !w.group {
		return w.n
	}
	company := &s.companies[c]
	return company.user(company.groups.leafBelow(w.n, d), d)
}

func (s *docs) listCandidates(q *Query, op Op) (int, func(int) string) {
	company := &s.companies[q.part]
	if op == ListObjects {
		return company.documents, func(i int) string { return s.id(q.part, 'd', i) }
	}
	return company.users, func(i int) string { return s.id(q.part, 'u', i) }
}
