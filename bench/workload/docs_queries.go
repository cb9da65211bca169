package workload

// docsPermissions lists the permissions that the docs workload checks, with the probability of each.
var docsPermissions = []struct {
	name   string
	chance float64
}{{"view", 0.6}, {"edit", 0.3}, {"share", 0.1}}

// Some checks that are meant to be allowed turn out to be denied, because the user is banned or the
// document's tuples were truncated. bannedShare estimates the fraction of such checks, so that the generator
// can compensate.
const bannedShare = 0.04

func (ds *docs) Total() uint64 { return ds.queryCount }

// Query returns a query about a document and a user of the same company. The user either has
// been granted access or comes from the groups that have no access at all.
func (ds *docs) Query(n uint64) Query {
	d := newAttributeRand(ds.seed, int(n))
	c := d.intN(len(ds.companies))
	company := &ds.companies[c]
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
	if d.float() < ds.allowed/(1-bannedShare) {
		user = ds.member(c, ds.grantee(c, document, permission, &d), &d)
	}
	return Query{
		Object:     ds.object(c, "document", 'd', document),
		Permission: permission,
		Subject:    ds.user(c, user),
		Part:       c,
	}
}

// grantee returns a random subject that was granted a permission on a document, either directly or
// on one of the folders above it. The subject may still be banned.
func (ds *docs) grantee(c, document int, permission string, r *attributeRand) grantee {
	folder, owner, editors, viewers, _ := ds.documentGrants(c, document)
	// The "share" permission is granted only through folders. For other permissions, use a folder's grant
	// half of the time.
	if permission == "share" || r.oneIn(2) {
		return ds.folderGrantee(c, folder, permission == "view", r)
	}
	candidates := []grantee{owner, editors[0], editors[1]}
	if permission == "view" {
		candidates = append(candidates, viewers[0], viewers[1])
	}
	// Avoid the grants of the last document, because its tuples may have been truncated.
	if w := candidates[r.intN(len(candidates))]; w != noGrantee && document != ds.companies[c].documents-1 {
		return w
	}
	return ds.folderGrantee(c, folder, permission == "view", r)
}

// folderGrantee returns a random subject that may edit or view folder f.
func (ds *docs) folderGrantee(c, f int, view bool, r *attributeRand) grantee {
	for parent(f) >= 0 && r.oneIn(2) {
		f = parent(f)
	}
	owner, editor, viewer := ds.folderGrants(c, f)
	candidates := []grantee{owner, editor, viewer}
	if !view {
		candidates = candidates[:2]
	}
	return candidates[r.intN(len(candidates))]
}

// member resolves g to a user number. If g is a group, it picks a random member.
func (ds *docs) member(c int, g grantee, r *attributeRand) int {
	if !g.group {
		return g.n
	}
	company := &ds.companies[c]
	return company.user(company.groups.leafBelow(g.n, r), r)
}

func (ds *docs) ListCandidates(q *Query, ofObjects bool) (int, func(int) string) {
	company := &ds.companies[q.Part]
	if ofObjects {
		return company.documents, func(i int) string { return ds.id(q.Part, 'd', i) }
	}
	return company.users, func(i int) string { return ds.id(q.Part, 'u', i) }
}
