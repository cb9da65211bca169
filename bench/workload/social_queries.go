package workload

// Total returns the number of possible queries: users times posts times two permissions.
func (s *social) Total() uint64 { return uint64(s.users) * uint64(s.posts) * 2 }

// Query returns a query about a post and a user. The user either has been granted access or
// belongs to another community.
func (s *social) Query(n uint64) Query {
	d := newAttributeRand(s.seed, int(n))
	post := d.intN(s.posts)
	permission := "view"
	if d.oneIn(5) {
		permission = "comment"
	}
	author, _, _ := s.postGrants(post)
	other := (author + 1 + d.intN(communities-1)) % communities
	user := d.intN(s.users/communities)*communities + other
	if d.float() < s.allowed {
		user = s.reader(post, permission, &d)
	}
	return Query{Object: s.object("post", 'p', post), Permission: permission, Subject: s.user(user)}
}

// reader returns a random user who was granted a permission on a post, usually as a follower of the
// author. The user may still be blocked.
func (s *social) reader(post int, permission string, r *attributeRand) int {
	author, tagged, audience := s.postGrants(post)
	switch {
	case permission == "comment" || r.oneIn(10):
		return tagged[0]
	case audience >= 0 && r.oneIn(2):
		members := s.audience('c', audience)
		return members.user(r.intN(s.members.size(audience)))
	}
	return s.follower(author, r.intN(s.followers.size(author)))
}

func (s *social) ListCandidates(_ *Query, ofObjects bool) (int, func(int) string) {
	if ofObjects {
		return s.posts, func(i int) string { return id("n0", 'p', i) }
	}
	return s.users, func(i int) string { return id("n0", 'u', i) }
}
