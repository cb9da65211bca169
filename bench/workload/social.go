package workload

import (
	"math"

	"github.com/pemba-authz/pemba/tuple"
)

const socialSchema = `definition user {}

definition circle {
	relation member: user | circle#member
}

definition profile {
	relation owner: user
	relation follower: user
	relation blocked: user

	permission see = (owner + follower) - blocked
}

definition post {
	relation author: profile
	relation audience: circle#member
	relation tagged: user

	permission view = tagged + audience + author->see
	permission comment = (tagged + audience) & author->see
}
`

// social is the workload of a social network in which each user has one profile. Profiles and circles
// are numbered from the largest to the smallest, and profiles with more followers write more posts.
// The network is split into separate communities. User n, profile n and circle n belong to community
// n % communities.
//
// IDs have the form "n0-<letter><number>". The letter is u for a user, r for a profile, c for a circle
// and p for a post.
type social struct {
	seed           uint64
	allowed, skew  float64
	users, circles int
	followers      widths
	members        widths
	posts          int
	// lastPostTuples is the number of tuples of the last post, which may be truncated to fit the tuple
	// budget.
	lastPostTuples int
}

const communities = 4

// widths is a power-law distribution of group sizes, in which group 0 is the largest.
type widths struct {
	scale, skew float64
	maxWidth    int
}

// newWidths distributes approximately the given number of members over groups. No group gets more
// than limit.
func newWidths(members, groups, limit int, skew float64) widths {
	return widths{scale: float64(members) * (1 - skew) / math.Pow(float64(groups), 1-skew), skew: skew, maxWidth: limit}
}

// size returns the size of the i-th group, at least 1.
func (w *widths) size(i int) int {
	n := int(w.scale * math.Pow(float64(i+1), -w.skew))
	return max(1, min(n, w.maxWidth))
}

// newSocial sizes the network. About half of the tuples are followers and an eighth are members of circles.
// Posts use the tuples that remain after the circles and profiles.
func newSocial(p Plan) *social {
	s := &social{seed: p.Seed, allowed: p.Allowed, skew: p.Skew}
	s.users = max(15, p.Tuples/12/communities) * communities
	s.circles = max(2, s.users/1000/communities) * communities
	s.followers = newWidths(p.Tuples/2, s.users, s.users/communities, p.Skew)
	s.members = newWidths(p.Tuples/8, s.circles, s.users/communities, p.Skew)
	budget := p.Tuples
	for i := range s.circles {
		budget -= s.members.size(i)
		if s.outerCircle(i) >= 0 {
			budget--
		}
	}
	for i := range s.users {
		budget -= 1 + s.followers.size(i) + s.blockedCount(i)
	}
	s.posts, s.lastPostTuples = fillBudget(budget, func(n int) int { return len(s.untruncatedTuples(n)) })
	return s
}

func (s *social) Schema() (string, error) { return socialSchema, nil }

func (s *social) object(typ string, letter byte, n int) tuple.Object {
	return tuple.Object{Type: typ, ID: id("n0", letter, n)}
}

func (s *social) user(n int) tuple.Subject {
	return tuple.Subject{Type: "user", ID: id("n0", 'u', n)}
}

// An audience lists a community's users in a random order. Each profile or circle has its own audience, and
// takes its followers or members from the front of the list.
type audience struct {
	order     Permutation
	community int
}

func (s *social) audience(letter byte, n int) audience {
	d := newAttributeRand(s.seed, int(letter), n)
	return audience{NewPermutation(uint64(s.users/communities), d.next()), n % communities}
}

// user returns the number of the i-th user in the audience.
func (a *audience) user(i int) int { return int(a.order.Apply(uint64(i)))*communities + a.community }

func (s *social) follower(profile, i int) int {
	c := s.audience('r', profile)
	return c.user(i)
}

// blockedCount returns how many followers a profile has blocked. The blocked followers come first in its
// follower list.
func (s *social) blockedCount(profile int) int { return min(s.followers.size(profile)/40, 10) }

// outerCircle returns the larger circle that contains circle n, or -1 if there is none.
func (s *social) outerCircle(n int) int {
	d := newAttributeRand(s.seed, 'o', n)
	if n < communities || !d.oneIn(3) {
		return -1
	}
	return n/communities/2*communities + n%communities
}

func (s *social) circle(n int) []tuple.Tuple {
	t := objectTuples{object: s.object("circle", 'c', n)}
	members := s.audience('c', n)
	for i := range s.members.size(n) {
		t.add("member", s.user(members.user(i)))
	}
	// Add the inner circles. Only two circles can have n as their outer circle.
	inner := n/communities*2*communities + n%communities
	for _, inner := range []int{inner, inner + communities} {
		if inner > n && inner < s.circles && s.outerCircle(inner) == n {
			t.add("member", userset(s.object("circle", 'c', inner)))
		}
	}
	return t.tuples
}

func (s *social) profile(n int) []tuple.Tuple {
	t := objectTuples{object: s.object("profile", 'r', n)}
	t.add("owner", s.user(n))
	followers := s.audience('r', n)
	for i := range s.followers.size(n) {
		u := s.user(followers.user(i))
		t.add("follower", u)
		if i < s.blockedCount(n) {
			t.add("blocked", u)
		}
	}
	return t.tuples
}

// skewed returns a random number below n. Small numbers are more likely than large ones.
func (s *social) skewed(n int, r *attributeRand) int {
	return int(float64(n) * math.Pow(r.float(), 1/(1-s.skew)))
}

// postGrants returns who is related to post n: its author, two tagged followers, and a circle that can read
// it. The second follower and the circle are optional, and are -1 if absent.
func (s *social) postGrants(n int) (author int, tagged [2]int, audience int) {
	d := newAttributeRand(s.seed, 'p', n)
	author = s.skewed(s.users, &d)
	blocked := s.blockedCount(author)
	follower := func() int { return s.follower(author, blocked+d.intN(s.followers.size(author)-blocked)) }
	tagged = [2]int{follower(), -1}
	if second := follower(); d.oneIn(2) {
		tagged[1] = second
	}
	audience = -1
	if circle := d.intN(s.circles / communities); d.oneIn(3) {
		audience = circle*communities + author%communities
	}
	return author, tagged, audience
}

// untruncatedTuples returns all tuples of post n, even if they exceed the tuple budget.
func (s *social) untruncatedTuples(n int) []tuple.Tuple {
	t := objectTuples{object: s.object("post", 'p', n)}
	author, tagged, audience := s.postGrants(n)
	t.add("author", asSubject(s.object("profile", 'r', author)))
	for _, u := range tagged {
		if u >= 0 {
			t.addNew("tagged", s.user(u))
		}
	}
	if audience >= 0 {
		t.add("audience", userset(s.object("circle", 'c', audience)))
	}
	return t.tuples
}

// post returns the tuples of post n. The last post is truncated to fit the tuple budget.
func (s *social) post(n int) []tuple.Tuple {
	tuples := s.untruncatedTuples(n)
	if n == s.posts-1 {
		tuples = tuples[:s.lastPostTuples]
	}
	return tuples
}

func (s *social) Tuples(yield func(tuple.Tuple) bool) {
	_ = yieldObjects(s.circles, s.circle, yield) && yieldObjects(s.users, s.profile, yield) && yieldObjects(s.posts, s.post, yield)
}

func (s *social) TupleSource(int) func(tuple.Object) []tuple.Tuple {
	return cacheTuples(func(o tuple.Object) []tuple.Tuple {
		_, letter, n, ok := parseID(o.ID)
		if !ok {
			return nil
		}
		switch {
		case letter == 'c' && n < s.circles:
			return s.circle(n)
		case letter == 'r' && n < s.users:
			return s.profile(n)
		case letter == 'p' && n < s.posts:
			return s.post(n)
		}
		return nil
	})
}

func (s *social) Scratch(object, subject string) tuple.Tuple {
	return tuple.Tuple{
		Object:   tuple.Object{Type: "post", ID: object},
		Relation: "tagged",
		Subject:  tuple.Subject{Type: "user", ID: subject},
	}
}
