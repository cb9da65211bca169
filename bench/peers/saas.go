package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/examples"
	"github.com/pemba-authz/pemba/graph/validationfile"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	usersPerTeam        = 20
	teamsPerDepartment  = 20
	foldersPerProject   = 13 // a tree of three levels
	documentsPerProject = 100
	reportsPerProject   = 3
	pageSize            = 20
	allowedNetworks     = 30
)

// A saasWorkload selects the features of a saasCompany.
type saasWorkload struct {
	name, description string

	isEverybodyActive, hasPages, hasDirectory, hasReports bool
	hasAllowlist, hasTimestamps, hasRandomAddresses       bool
}

var saasWorkloads = []saasWorkload{
	{name: "saas", isEverybodyActive: true, description: "Checks are cheap, and all users are active. In the other workloads, one user in 20 is active."},
	{name: "saas-pages", hasPages: true, description: "Each batch checks a page of documents for one user. It shares one walk, with or without the cache."},
	{name: "directory", hasDirectory: true, description: "Each active user is also in about 100 nested groups."},
	{name: "reports", hasReports: true, description: "A fifth of the checks are for reports, which use `.all()` over 20 to 200 documents."},
	{name: "allowlist", hasAllowlist: true, description: "Caveats restrict access to 30 IP ranges. Each user has one address."},
	{name: "allowlist-timestamp", hasAllowlist: true, hasTimestamps: true, description: "Each context also has a unique timestamp, which no caveat uses."},
	{name: "no-repeats", hasAllowlist: true, hasRandomAddresses: true, description: "Each check has a random address, which is the cache's worst case."},
}

// saasTraffic describes the checks and writes of a saasCompany on the results page.
const saasTraffic = "Users and the documents of a project follow Zipf distributions, and four in five document checks are in the user's own project.\n" +
	"The checks are 80% `read`, 15% `edit`, 4% `share` and 1% `add_project`, which evaluates a caveat. The writes concern the same users\n" +
	"and documents: 60% create a document or folder, 29% share or unshare one, 10% change a team's members, and 1% nest a team."

// A saasCompany generates the tuples, checks and writes of one customer of examples/saas.yaml.
type saasCompany struct {
	saasWorkload
	// teams is the number of teams. User u is in team u%teams, which works on the project with the same number.
	teams int
	// tuples holds the tuples that exist before the first write.
	tuples []tuple.Tuple

	random                      *rand.Rand
	busyUsers, popularDocuments *rand.Zipf
	shares, memberships         grants
	// clock is the timestamp in the most recent context.
	clock time.Time
}

func newSaaSCompany(w saasWorkload, teams int) *saasCompany {
	c := &saasCompany{saasWorkload: w, teams: teams, random: rand.New(rand.NewPCG(1, 0)), clock: time.Now().UTC()}
	c.busyUsers = rand.NewZipf(c.random, 1.1, 100, uint64(c.activeUsers()-1))
	c.popularDocuments = rand.NewZipf(c.random, 1.1, 1, documentsPerProject-1)
	c.addOrganization()
	switch {
	case c.hasDirectory:
		c.addDirectory()
	case c.hasReports:
		c.addReports()
	case c.hasAllowlist:
		for n := range allowedNetworks {
			c.add("organization:acme#network@network:%d", n)
			c.add(`network:%d#inside@user:*[in_network:{"cidr":"10.%d.0.0/16"}]`, n, n)
		}
	}
	// A tuple may have been drawn twice, and a write must not contain duplicates.
	seen := map[tuple.Key]bool{}
	c.tuples = slices.DeleteFunc(c.tuples, func(t tuple.Tuple) bool {
		isDuplicate := seen[t.Key()]
		seen[t.Key()] = true
		return isDuplicate
	})
	return c
}

func (c *saasCompany) users() int { return c.teams * usersPerTeam }

func (c *saasCompany) activeUsers() int {
	if c.isEverybodyActive {
		return c.users()
	}
	return c.teams
}

// schema returns the schema of examples/saas.yaml, extended by the workload's features.
func (c *saasCompany) schema() (string, error) {
	file, err := validationfile.Options{}.Parse("saas.yaml", []byte(examples.SaaS))
	if err != nil {
		return "", err
	}
	text := file.Schema.Text
	if c.hasReports {
		text += "\ndefinition report {\nrelation source: document\npermission read = source.all(read)\n}"
	}
	if c.hasAllowlist {
		text = regexp.MustCompile(`permission belong = (.*)`).ReplaceAllString(text, "relation network: network\npermission belong = ($1) & network->inside")
		text += "\ncaveat in_network(ip ipaddress, cidr string) { ip.in_cidr(cidr) }\ndefinition network { relation inside: user:* with in_network }"
	}
	return text, nil
}

func (c *saasCompany) add(format string, args ...any) {
	c.tuples = append(c.tuples, mustParseTuple(format, args...))
}

// addOrganization adds the tuples that all workloads have.
func (c *saasCompany) addOrganization() {
	c.add(`plan:business#with_projects@user:*[within_quota:{"quota":1000}]`)
	c.add("organization:acme#plan@plan:business")
	c.add("role:reviewer#can_comment@user:*")

	for u := range c.users() {
		c.add("organization:acme#member@user:%d", u)
		c.add("team:%d#member@user:%d", u%c.teams, u)
		switch c.random.IntN(200) {
		case 0:
			c.add("organization:acme#admin@user:%d", u)
		case 1, 2:
			c.add("organization:acme#suspended@user:%d", u)
		}
	}

	for project := range c.teams {
		teamMember := func() int { return project + c.teams*c.random.IntN(usersPerTeam) }
		department := project / teamsPerDepartment
		if project%teamsPerDepartment == 0 {
			c.add("team:staff#member@team:department-%d#member", department)
		}
		c.add("team:department-%d#member@team:%d#member", department, project)

		c.add("project:%d#organization@organization:acme", project)
		c.add("project:%d#manager@user:%d", project, teamMember())
		c.add("project:%d#contributor@team:%d#member", project, project)
		c.add("project:%d#granted@role_binding:%d", project, project)
		c.add("role_binding:%d#role@role:reviewer", project)
		c.add("role_binding:%d#holder@team:department-%d#member", project, department)
		if c.random.IntN(4) == 0 {
			c.add("project:%d#viewer@team:staff#member", project)
		}

		for f := range foldersPerProject {
			c.add("folder:%d-%d#project@project:%d", project, f, project)
			if f > 0 {
				c.add("folder:%d-%d#parent@folder:%d-%d", project, f, project, (f-1)/3)
			}
			if c.random.IntN(4) == 0 {
				c.add("folder:%d-%d#viewer@team:%d#member", project, f, c.random.IntN(c.teams))
			}
		}

		for d := range documentsPerProject {
			c.add("document:%d-%d#project@project:%d", project, d, project)
			c.add("document:%d-%d#folder@folder:%d-%d", project, d, project, c.random.IntN(foldersPerProject))
			c.add("document:%d-%d#author@user:%d", project, d, teamMember())
			if c.random.IntN(4) == 0 {
				c.add("document:%d-%d#viewer@user:%d", project, d, c.random.IntN(c.users()))
			}
		}
	}
}

// addDirectory adds trees of groups. Each active user is in groups of three trees, and each project is open to
// two whole trees and three branches.
func (c *saasCompany) addDirectory() {
	const trees, groupsPerTree, fanout = 20, 250, 6
	for g := range trees * groupsPerTree {
		if n := g % groupsPerTree; n > 0 {
			c.add("team:g%d#member@team:g%d#member", g-n+(n-1)/fanout, g)
		}
	}
	for u := range c.activeUsers() {
		own := c.random.Perm(trees)[:3]
		// The median user is a direct member of 50 groups, which have about as many ancestors.
		for range int(50 * math.Exp(0.7*c.random.NormFloat64())) {
			c.add("team:g%d#member@user:%d", groupsPerTree*own[c.random.IntN(3)]+c.random.IntN(groupsPerTree), u)
		}
	}
	for p := range c.teams {
		for i := range 5 {
			group := groupsPerTree * c.random.IntN(trees)
			branch := 1 + c.random.IntN(fanout)
			if i >= 2 {
				group += branch
			}
			c.add("project:%d#viewer@team:g%d#member", p, group)
		}
	}
}

// addReports adds reports whose sources are 20 to 200 documents of the same department.
func (c *saasCompany) addReports() {
	for p := range c.teams {
		for r := range reportsPerProject {
			for range int(20 * math.Pow(10, c.random.Float64())) {
				source := (p - p%teamsPerDepartment + c.random.IntN(teamsPerDepartment)) % c.teams
				c.add("report:%d-%d#source@document:%d-%d", p, r, source, c.random.IntN(documentsPerProject))
			}
		}
	}
}

// visit draws a user, and the document that the user works on.
func (c *saasCompany) visit() (user, project, document int) {
	user = int(c.busyUsers.Uint64())
	project = user % c.teams
	if c.random.IntN(5) == 0 {
		project = c.random.IntN(c.teams)
	}
	return user, project, int(c.popularDocuments.Uint64())
}

// checks draws n checks, as saasTraffic describes. n must be a multiple of pageSize.
func (c *saasCompany) checks(n int) (all []*pb.BatchCheckItem) {
	add := func(context, format string, args ...any) {
		t := tuplepb.Tuple(mustParseTuple(format, args...))
		all = append(all, &pb.BatchCheckItem{Object: t.Object, Permission: t.Relation, Subject: t.Subject, ContextJson: context})
	}
	for len(all) < n {
		u, p, d := c.visit()
		switch percent := c.random.IntN(100); {
		case c.hasPages:
			for i := range pageSize {
				add("", "document:%d-%d#read@user:%d", p, d-d%pageSize+i, u)
			}
		case percent < 20 && c.hasReports:
			add("", "report:%d-%d#read@user:%d", p, d%reportsPerProject, u)
		case percent < 80:
			add(c.context(u), "document:%d-%d#read@user:%d", p, d, u)
		case percent < 95:
			add(c.context(u), "document:%d-%d#edit@user:%d", p, d, u)
		case percent < 99:
			add(c.context(u), "document:%d-%d#share@user:%d", p, d, u)
		default:
			add(`{"used":500}`, "organization:acme#add_project@user:%d", u)
		}
	}
	return all
}

// context returns the caveat context for a user's next document check, as JSON.
func (c *saasCompany) context(user int) string {
	network, host := user%allowedNetworks, user%250
	switch {
	case c.hasRandomAddresses:
		return fmt.Sprintf(`{"ip":"10.%d.%d.%d"}`, network, c.random.IntN(256), c.random.IntN(256))
	case c.hasTimestamps:
		c.clock = c.clock.Add(time.Millisecond)
		return fmt.Sprintf(`{"ip":"10.%d.0.%d","now":%q}`, network, host, c.clock.Format(time.RFC3339Nano))
	case c.hasAllowlist:
		return fmt.Sprintf(`{"ip":"10.%d.0.%d"}`, network, host)
	}
	return ""
}

type saasWrite struct{ touch, remove []tuple.Tuple }

// write draws a write, as saasTraffic describes.
func (c *saasCompany) write() saasWrite {
	u, p, d := c.visit()
	id := c.random.Uint64()
	folder := d % foldersPerProject
	team := c.random.IntN(c.teams)

	switch percent := c.random.IntN(100); {
	case percent < 55:
		return saasWrite{touch: []tuple.Tuple{
			mustParseTuple("document:n%d#project@project:%d", id, p),
			mustParseTuple("document:n%d#folder@folder:%d-%d", id, p, folder),
			mustParseTuple("document:n%d#author@user:%d", id, u),
		}}
	case percent < 60:
		return saasWrite{touch: []tuple.Tuple{
			mustParseTuple("folder:n%d#project@project:%d", id, p),
			mustParseTuple("folder:n%d#parent@folder:%d-%d", id, p, folder),
		}}
	case percent < 70 && len(c.shares) > 0:
		return c.shares.revoke()
	case percent < 82:
		return c.shares.grant("document:%d-%d#viewer@user:%d", p, d, c.busyUsers.Uint64())
	case percent < 86:
		return c.shares.grant("document:%d-%d#editor@team:%d#member", p, d, team)
	case percent < 89:
		return c.shares.grant("folder:%d-%d#viewer@team:%d#member", p, folder, team)
	case percent < 93 && len(c.memberships) > 0:
		return c.memberships.revoke()
	case percent < 99:
		return c.memberships.grant("team:%d#member@user:%d", team, u)
	}
	return saasWrite{touch: []tuple.Tuple{mustParseTuple("team:department-%d#member@team:n%d#member", team/teamsPerDepartment, id)}}
}

// grants is a queue of written tuples, which later writes revoke.
type grants []tuple.Tuple

func (g *grants) grant(format string, args ...any) saasWrite {
	t := mustParseTuple(format, args...)
	*g = append(*g, t)
	return saasWrite{touch: []tuple.Tuple{t}}
}

func (g *grants) revoke() saasWrite {
	oldest := (*g)[:1]
	*g = (*g)[1:]
	return saasWrite{remove: oldest}
}

func mustParseTuple(format string, args ...any) tuple.Tuple {
	t, err := tuple.ParseTuple(fmt.Sprintf(format, args...))
	if err != nil {
		panic(err)
	}
	return t
}
