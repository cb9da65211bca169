//go:build external

package clients

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/replica"
	schemapkg "github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/process"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// A listQuery is the argument of the command "list". The field that is left empty selects what to list: the
// object ID for objects, the subject ID for subjects, or the permission for permissions.
type listQuery struct {
	Tenant      string         `json:"tenant"`
	Token       string         `json:"token"`
	Type        string         `json:"type"`
	ID          string         `json:"id"`
	Permission  string         `json:"permission"`
	SubjectType string         `json:"subjectType"`
	SubjectID   string         `json:"subjectId"`
	Context     map[string]any `json:"context"`
	// Limit is the page size. If it is 0, the driver uses the client's simplest call that takes the options.
	Limit       int  `json:"limit"`
	Conditional bool `json:"conditional"`
	Errors      bool `json:"errors"`
}

// A listOutput is the output of the command "list". Omitted and Missing are set only if the query has a
// limit.
type listOutput struct {
	Results []listResult `json:"results"`
	Omitted int          `json:"omitted"`
	Missing []string     `json:"missing"`
}

type listResult struct {
	ID string `json:"id"`
	// Outcome is the decision, or "error".
	Outcome  string   `json:"outcome"`
	Excluded []string `json:"excluded"`
}

func outcomeOf(d client.Decision, err error) string {
	if err != nil {
		return "error"
	}
	return d.String()
}

// A lister is a client or a replica.
type lister interface {
	ListObjectsPage(context.Context, client.ObjectQuery) (client.ListPage, error)
	ListSubjectsPage(context.Context, client.SubjectQuery) (client.ListPage, error)
}

// list runs the command "list QUERY", which reads all pages of a list. The query and the output are JSON.
func (d *goDriver) list(args []string) (string, error) {
	var q listQuery
	if err := json.Unmarshal([]byte(args[0]), &q); err != nil {
		return "", err
	}
	return listWith(d.ctx, d.client, d.client, q)
}

// listWith runs the command "list" with l, or with c for permissions.
func listWith(ctx context.Context, c *client.Client, l lister, q listQuery) (string, error) {
	object, subject := tuple.Object{Type: q.Type, ID: q.ID}, tuple.Subject{Type: q.SubjectType, ID: q.SubjectID}
	var output listOutput
	var page client.ListPage
	for cursor := ""; ; cursor = page.Cursor {
		var err error
		switch {
		case q.ID == "":
			page, err = l.ListObjectsPage(ctx, client.ObjectQuery{
				Tenant: q.Tenant, Consistency: client.AtLeast(q.Token), Type: q.Type, Permission: q.Permission, Subject: subject, Context: q.Context,
				IncludeConditional: q.Conditional, IncludeErrors: q.Errors, Limit: q.Limit, Cursor: cursor,
			})
		case q.SubjectID == "":
			page, err = l.ListSubjectsPage(ctx, client.SubjectQuery{
				Tenant: q.Tenant, Consistency: client.AtLeast(q.Token), Object: object, Permission: q.Permission, SubjectType: q.SubjectType, Context: q.Context,
				IncludeConditional: q.Conditional, IncludeErrors: q.Errors, Limit: q.Limit, Cursor: cursor,
			})
		default:
			page, err = c.ListPermissionsPage(ctx, client.PermissionQuery{
				Tenant: q.Tenant, Consistency: client.AtLeast(q.Token), Object: object, Subject: subject, Context: q.Context,
				IncludeConditional: q.Conditional, IncludeErrors: q.Errors,
			})
		}
		if err != nil {
			return "", err
		}
		for _, r := range page.Results {
			output.Results = append(output.Results, listResult{r.ID, outcomeOf(r.Decision, r.Err), r.ExcludedIDs})
		}
		if q.Limit > 0 {
			output.Omitted += page.OmittedCount
			output.Missing = append(output.Missing, page.MissingContext...)
		}
		if page.Cursor == "" {
			text, err := json.Marshal(output)
			return string(text), err
		}
	}
}

// unknownID is an ID that no random tuple has, so only a wildcard can give it access.
const unknownID = "stranger"

// A listCase is a list query, together with the result of a check for each ID that could appear in the list.
type listCase struct {
	query  listQuery
	checks map[string]client.BatchCheckResult
}

// count returns the number of checks that have the outcome.
func (c *listCase) count(outcome string) (n int) {
	for _, r := range c.checks {
		if outcomeOf(r.Decision, r.Err) == outcome {
			n++
		}
	}
	return n
}

// hasException reports whether the wildcard is allowed and some subject has the outcome.
func (c *listCase) hasException(outcome string) bool {
	return c.checks[unknownID].Decision == client.Allowed && c.count(outcome) > 0
}

// verify returns an error if text, the output of a driver, disagrees with the checks in c.
func (c *listCase) verify(text string) error {
	q := c.query
	mustFail := !q.Errors && c.count("error") > 0
	if hasFailed := strings.HasPrefix(text, "error "); hasFailed != mustFail {
		return fmt.Errorf("the list has failed: %t, want %t", hasFailed, mustFail)
	} else if hasFailed {
		return nil
	}

	var output listOutput
	if err := json.Unmarshal([]byte(text), &output); err != nil {
		return err
	}

	listed := map[string]listResult{}
	for _, r := range output.Results {
		_, isRepeated := listed[r.ID]
		if _, isKnown := c.checks[r.ID]; isRepeated || (!isKnown && r.ID != tuple.Wildcard) || r.Outcome == "denied" {
			return fmt.Errorf("%s is repeated, unknown or denied", r.ID)
		}
		listed[r.ID] = r
	}

	omitted, missing := 0, []string{}
	for id, check := range c.checks {
		want := outcomeOf(check.Decision, check.Err)
		if want == "conditional" && !q.Conditional {
			want, missing = "denied", append(missing, check.MissingContext...)
			omitted++
		}

		got := "denied"
		wildcard, hasWildcard := listed[tuple.Wildcard]
		isExcluded := slices.Contains(wildcard.Excluded, id)
		if r, ok := listed[id]; ok {
			got = r.Outcome
		} else if hasWildcard && !isExcluded {
			got = wildcard.Outcome
		}

		if got != want {
			return fmt.Errorf("the list says that %s is %s, want %s", id, got, want)
		}
		if wildcard.Outcome == "allowed" && isExcluded == (want == "allowed") {
			return fmt.Errorf("%s is %s, and is an exception: %t", id, want, isExcluded)
		}
	}

	if q.Limit == 0 {
		return nil
	}
	// One omitted wildcard can stand for several conditional subjects.
	if _, isOfSubjects := c.checks[unknownID]; output.Omitted > omitted || (output.Omitted < omitted && (!isOfSubjects || output.Omitted == 0)) {
		return fmt.Errorf("got %d omitted results, want %d", output.Omitted, omitted)
	}

	slices.Sort(missing)
	slices.Sort(output.Missing)
	if got, want := slices.Compact(output.Missing), slices.Compact(missing); !slices.Equal(got, want) {
		return fmt.Errorf("got the missing context %v, want %v", got, want)
	}
	return nil
}

// randomSchema returns a random schema. Such schemas rarely produce wildcards with exceptions, so it appends
// a definition that subtracts bans from grants. Both relations accept wildcards, caveats and usersets of the
// other definitions.
func randomSchema(r *rand.Rand) *schemapkg.Schema {
	s := random.Schema(r, random.Everything)
	user := s.Definitions[0].Name
	types := []string{user}
	for _, c := range s.Caveats {
		types = append(types, user+" with "+c.Name)
	}
	for _, d := range s.Definitions {
		if len(d.Relations) > 0 {
			types = append(types, d.Name+"#"+d.Relations[r.IntN(len(d.Relations))].Name)
		}
	}
	wildcards := user + ":*"
	if len(s.Caveats) > 0 {
		wildcards += " | " + user + ":* with " + s.Caveats[0].Name
	}
	const format = "%s\ndefinition poster {\n relation grant: %s | %s\n relation ban: %[2]s\n permission view = grant - ban\n}"
	return harness.Must(schemapkg.Parse(fmt.Sprintf(format, schemapkg.Print(s), strings.Join(types, " | "), wildcards)))
}

// randomLists creates a tenant with a random schema and random tuples. It returns the interesting list
// queries on that tenant: the queries with a result that is conditional, fails, or is an exception to a
// wildcard.
func randomLists(t *testing.T, admin *client.Client, r *rand.Rand, tenant string) (cases []listCase) {
	s := randomSchema(r)
	harness.Must(admin.CreateTenant(t.Context(), tenant))
	harness.Must(admin.WriteSchema(t.Context(), client.WriteSchemaRequest{Tenant: tenant, Schema: schemapkg.Print(s)}))

	write := client.WriteRequest{Tenant: tenant}
	for _, stored := range random.Tuples(r, s, 250, false) {
		if !stored.ExpireTime.IsZero() {
			// No tuple may expire between a check and a list.
			stored.ExpireTime = unixnano.Expiry(stored.ExpireTime.UnixNano() + random.Begin)
		}
		write.Touch = append(write.Touch, stored)
	}
	if len(write.Touch) == 0 {
		return nil
	}
	token := harness.Must(admin.Write(t.Context(), write)).ConsistencyToken

	base := listQuery{Tenant: tenant, Token: token, SubjectType: s.Definitions[0].Name, Context: random.Context(r, s)}
	var ids []string
	for _, o := range random.Objects("") {
		ids = append(ids, o.ID)
	}

	// add adds a case for q. It runs one check for each candidate, substituting the candidate for q's empty
	// field.
	add := func(q listQuery, candidates []string) {
		var batch []client.Check
		for _, id := range candidates {
			batch = append(batch, client.Check{
				Tenant: tenant, Consistency: client.AtLeast(q.Token),
				Object: tuple.Object{Type: q.Type, ID: cmp.Or(q.ID, id)}, Permission: cmp.Or(q.Permission, id),
				Subject: tuple.Subject{Type: q.SubjectType, ID: cmp.Or(q.SubjectID, id)}, Context: q.Context,
			})
		}

		c := listCase{query: q, checks: map[string]client.BatchCheckResult{}}
		for i, result := range harness.Must(admin.BatchCheck(t.Context(), batch)).Results {
			c.checks[candidates[i]] = result
		}
		// Skip the case if all checks fail, because the server may then reject the whole request as invalid.
		if failed := c.count("error"); (failed < len(candidates) && failed+c.count("conditional") > 0) || c.hasException("denied") {
			cases = append(cases, c)
		}
	}

	for _, d := range s.Definitions {
		base.Type = d.Name
		for _, relation := range d.Relations {
			objects := base
			objects.Permission, objects.SubjectID = relation.Name, ids[r.IntN(len(ids))]
			add(objects, ids)
			for _, id := range ids {
				subjects := base
				subjects.Permission, subjects.ID = relation.Name, id
				add(subjects, append(slices.Clone(ids), unknownID))
			}
		}

		if names := s.Permissions(d); len(names) > 0 {
			permissions := base
			permissions.ID, permissions.SubjectID = ids[r.IntN(len(ids))], ids[r.IntN(len(ids))]
			add(permissions, names)
		}
	}
	return cases
}

// TestRandomLists compares the lists of every client, of replicas and of an edge with checks.
func TestRandomLists(t *testing.T) {
	t.Parallel()
	c := startSingle(t, "", "--data-dir", filepath.Join(t.TempDir(), "data"))

	var cases []listCase
	edgeArgs := []string{"serve", "--admin-addr", "off", "--follow", c.addrs[0]}
	oracletest.ForEachSeed(t, 16, func(seed uint64) {
		r, tenant := rand.New(rand.NewPCG(seed, 0)), fmt.Sprint("seed", seed)
		edgeArgs = append(edgeArgs, "--follow-tenants", tenant)
		for _, one := range randomLists(t, c.admin, r, tenant) {
			one.query.Limit = r.IntN(3)
			if r.IntN(3) == 0 {
				one.query.Conditional, one.query.Errors = r.IntN(3) > 0, r.IntN(3) > 0
			}
			cases = append(cases, one)
		}
	})

	counts := map[string]int{}
	for _, one := range cases {
		counts["conditional results"] += one.count("conditional")
		counts["errors"] += one.count("error")
		for _, outcome := range []string{"denied", "conditional"} {
			if one.hasException(outcome) {
				counts["wildcards with "+outcome+" exceptions"]++
			}
		}
	}
	t.Logf("%d lists with %v", len(cases), counts)
	if !testing.Short() && (len(counts) < 4 || counts["errors"] == 0) {
		t.Fatal("want errors, and wildcards with both kinds of exceptions")
	}

	compare := func(t *testing.T, runQuery func(listQuery) string) {
		for _, one := range cases {
			output := runQuery(one.query)
			if err := one.verify(output); err != nil {
				t.Fatalf("%v\nquery:  %+v\nanswer: %s\nchecks: %+v", err, one.query, output, one.checks)
			}
		}
	}

	forEachClient(t, func(t *testing.T, name string) {
		s := startSession(t, c, name)
		s.want("connect default 120 - "+c.addrs[0], "ok")
		compare(t, func(q listQuery) string { return s.roundTrip("list " + string(harness.Must(json.Marshal(q)))) })
	})

	t.Run("Edge", func(t *testing.T) {
		edge := c.dial(process.StartNode(t, process.Pemba(t, edgeArgs...)).AwaitReady())
		defer edge.Close()
		compare(t, func(q listQuery) string { return orError(listWith(t.Context(), edge, edge, q)) })
	})

	t.Run("Replica", func(t *testing.T) {
		replicas := map[string]*replica.Replica{}
		compare(t, func(q listQuery) string {
			if replicas[q.Tenant] == nil {
				r := harness.Must(replica.Open(t.Context(), c.admin, replica.Config{Tenant: q.Tenant}))
				t.Cleanup(func() { r.Close() })
				replicas[q.Tenant] = r
			}
			return orError(listWith(t.Context(), c.admin, replicas[q.Tenant], q))
		})
	})
}
