package oracle_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/graph/predicate"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// A tableRow maps the columns of one row to its values.
type tableRow map[string][]string

func (row tableRow) hasAny(column string, ids []string) bool {
	return slices.ContainsFunc(row[column], func(id string) bool { return slices.Contains(ids, id) })
}

func (row tableRow) matches(p predicate.Predicate) bool {
	switch p.Op {
	case predicate.Or:
		return slices.ContainsFunc(p.Operands, row.matches)
	case predicate.And:
		return !slices.ContainsFunc(p.Operands, func(operand predicate.Predicate) bool { return !row.matches(operand) })
	}
	return row.hasAny(p.Column, p.IDs) == (p.Op == predicate.In)
}

func columnName(relation, subjectType, subjectRelation string, isWildcard bool) string {
	switch {
	case isWildcard:
		return relation + "@" + subjectType + ":*"
	case subjectRelation != "":
		return relation + "@" + subjectType + "#" + subjectRelation
	}
	return relation + "@" + subjectType
}

// A filterCase is a random table for the current query of a reading.
type filterCase struct {
	*reading
	graph.FilterOptions
	rows map[string]tableRow
	// breaksSingle holds the rows that a constraint would have rejected. A filter promises nothing about them.
	breaksSingle map[string]bool
	// reportsFailures is set if every undecidable row must cause an error. Otherwise a filter may find that
	// such a row is not allowed in any case, because of a conditional ban or a negative cycle.
	reportsFailures bool
}

// newFilterCase draws columns, single relations, a limit, and sometimes within.
func newFilterCase(r *reading, d *schema.Definition) *filterCase {
	c := &filterCase{reading: r, rows: map[string]tableRow{"nobody-has-heard-of": {}}, breaksSingle: map[string]bool{}}
	c.Limit = pick(r.Rand, []int{1, 3, 8, 20, 100_000, 100_000, 100_000})
	var single, forWithin []string
	share := 1 + r.Rand.IntN(4)
	for _, relation := range d.Relations {
		isSingle := r.Rand.IntN(2) == 0
		hasTraits := map[string]bool{}
		for _, t := range relation.Types {
			name := columnName(relation.Name, t.Type, t.Relation, t.Wildcard)
			hasTraits[name] = hasTraits[name] || t.Caveat != "" || t.Expiration
			isSingle = isSingle && ((t.Relation == "" && !t.Wildcard) || r.Rand.IntN(8) == 0)
		}
		for _, name := range slices.Sorted(maps.Keys(hasTraits)) {
			if r.Rand.IntN(4) >= share || hasTraits[name] {
				continue
			}
			c.Columns = append(c.Columns, name)
			if isSingle {
				single = append(single, d.Name+"#"+relation.Name)
			}
			if isSingle && !strings.ContainsAny(name, "#*") {
				forWithin = append(forWithin, name)
			}
		}
	}
	c.Single = store.NewSingleRelations(slices.Compact(single))
	values := c.fillRows(d.Name)
	if len(forWithin) > 0 && r.Rand.IntN(3) == 0 {
		column := pick(r.Rand, forWithin)
		c.Within = &graph.ColumnValues{Column: column, IDs: sample(r, append(values[column], "unknown"), r.Rand.IntN(6))}
	}
	return c
}

// fillRows copies the visible stored tuples into the table, and returns all values of each column.
func (c *filterCase) fillRows(typ string) tableRow {
	for atom := range c.table {
		if atom.Object.Type == typ && atom.Object.ID != tuple.Wildcard {
			c.rows[atom.Object.ID] = tableRow{}
		}
	}
	stored := *c.Caveats
	stored.Tuples = c.Tuples[c.rev]
	values, isSet := tableRow{}, map[oracle.Atom]bool{}
	for _, t := range oracle.Visible(&stored, &graph.Query{Now: c.query.Now}) {
		if t.Object.Type != typ || !c.isInSchema(t) {
			continue
		}
		atom := oracle.Atom{t.Object, t.Relation}
		if c.Single.Has(typ, t.Relation) && (isSet[atom] || !store.FitsSingle(t)) {
			c.breaksSingle[t.Object.ID] = true
		}
		isSet[atom] = true
		if row := c.rows[t.Object.ID]; row != nil {
			column := columnName(t.Relation, t.Subject.Type, t.Subject.Relation, t.Subject.IsWildcard())
			row[column] = append(row[column], t.Subject.ID)
			values[column] = append(values[column], t.Subject.ID)
		}
	}
	for _, ids := range values {
		slices.Sort(ids)
	}
	return values
}

// isInSchema reports whether the schema allows t, whatever its stored context is.
func (c *filterCase) isInSchema(t tuple.Tuple) bool {
	if !c.Schema.IsOpenFGA() {
		t.Context = ""
	}
	return c.Graph.CheckTuple(t) == nil
}

func (c *filterCase) count(what string, isCase bool) {
	if isCase {
		c.compared["row filter: "+what]++
	}
}

func (c *filterCase) isWithin(id string) bool {
	return c.Within == nil || c.rows[id].hasAny(c.Within.Column, c.Within.IDs)
}

// isNamed reports whether the query names a row. A filter may decide and list such a row even outside within.
func (c *filterCase) isNamed(id string) bool {
	o := tuple.Object{Type: c.query.Object.Type, ID: id}
	return slices.ContainsFunc(c.query.Contextual, func(t tuple.Tuple) bool { return t.Object == o }) ||
		slices.ContainsFunc(c.query.Subjects, func(s tuple.Subject) bool { return s.Object() == o })
}

func (c *filterCase) oracleValue(id string) oracle.Value {
	return c.table[oracle.Atom{tuple.Object{Type: c.query.Object.Type, ID: id}, c.query.Permission}].Value()
}

func (c *filterCase) checkFails(id string) bool {
	q := c.query
	q.Object.ID = id
	return c.check(q) == oracle.Failed
}

// verifyRowFilter compares a filter with the oracle on every row, and requires a cause for every error.
func (r *reading) verifyRowFilter(q graph.Query) {
	newFilterCase(r, r.Schema.Definition(q.Object.Type)).verify()
}

func (c *filterCase) verify() {
	q := c.query
	f, _, err := c.Graph.RowFilter(c.T.Context(), c.view, &graph.ObjectsQuery{
		Type: q.Object.Type, Permission: q.Permission, Subjects: q.Subjects, Context: q.Context, Contextual: q.Contextual, Now: q.Now, Limits: q.Limits,
	}, c.FilterOptions)
	if err != nil {
		c.verifyError(err)
		return
	}
	p := f.Predicate
	if isNoAccess := p.Op == predicate.In && p.Column == "id" && len(p.IDs) == 0; !isNoAccess && c.verifyForm(p) > c.Limit {
		c.fail("got %+v, want at most %d values", p, c.Limit)
	}
	c.count("filters", true)
	c.count("fallbacks", f.Fallback != "")
	for id := range c.rows {
		if !c.breaksSingle[id] {
			c.verifyRow(f, id)
		}
	}
}

// verifyForm rejects empty nodes, unknown columns and unsorted IDs, and returns the number of values.
func (c *filterCase) verifyForm(p predicate.Predicate) int {
	isValid := len(p.Operands) >= 2
	if p.Op == predicate.In || p.Op == predicate.NotIn {
		isSet := slices.Equal(p.IDs, slices.Compact(slices.Sorted(slices.Values(p.IDs))))
		isValid = len(p.IDs) > 0 && isSet && (p.Column == "id" || slices.Contains(c.Columns, p.Column))
	}
	if !isValid {
		c.fail("got the malformed node %+v", p)
	}
	size := len(p.IDs)
	for _, operand := range p.Operands {
		size += c.verifyForm(operand)
	}
	return size
}

func (c *filterCase) verifyRow(f graph.RowFilter, id string) {
	row, value := c.rows[id], c.oracleValue(id)
	byColumns := row.matches(f.Predicate)
	row["id"] = []string{id}
	got, want := row.matches(f.Predicate), value == oracle.Allowed && c.isWithin(id)
	hidesFailure := c.reportsFailures && value == oracle.Failed && c.isWithin(id) && !got
	if got != want || hidesFailure {
		c.fail("row %v, which is %v: got the match %v from %+v\ncolumns %v, single %q, within %v",
			row, value, got, f, c.Columns, c.Single, c.Within)
	}
	if value == oracle.Conditional && c.isWithin(id) && len(f.Missing) == 0 {
		c.fail("row %v is conditional: got no missing parameters in %+v\ncolumns %v, single %q, within %v", row, f, c.Columns, c.Single, c.Within)
	}
	c.compared[c.operation]++
	c.count("rows allowed by columns", got && byColumns)
	c.count("rows granted by ID", got && !byColumns && f.Fallback == "")
	c.count("rows banned by ID", !got && byColumns)
	c.count("allowed rows outside within", value == oracle.Allowed && !got)
	c.count("conditional rows", value == oracle.Conditional)
}

// verifyError accepts only two errors: even the plain list is too large, or Check fails on one of the rows.
func (c *filterCase) verifyError(err error) {
	var ids []string
	for id := range c.rows {
		if c.isWithin(id) || c.isNamed(id) {
			ids = append(ids, id)
		}
	}
	if !errors.As(err, new(*graph.FilterSizeError)) {
		if !slices.ContainsFunc(ids, c.checkFails) {
			c.fail("got %v, want a filter for %+v", err, c.FilterOptions)
		}
		c.count("errors because a check fails", true)
		return
	}
	size := 0
	if c.Within != nil {
		size = len(slices.Compact(slices.Sorted(slices.Values(c.Within.IDs))))
	}
	for _, id := range ids {
		if size <= c.Limit && c.oracleValue(id) == oracle.Allowed {
			size++
		}
	}
	if size <= c.Limit {
		c.fail("got %v, want a plain list with %d values", err, size)
	}
	c.count("errors because the list is too large", true)
}

// tableSchema returns a schema with random permissions on documents, which have the kinds of relations that real tables have.
func tableSchema(r *rand.Rand) string {
	terms := strings.Fields(`owner viewer banned guest public parent->view parent->view parent->blocked parent->org->view parent.all(view)
		org->view org->view org->blocked tag->view tag.all(view) copy->p0 self`)
	var expression func(depth int) string
	expression = func(depth int) string {
		if depth == 0 || r.IntN(6) == 0 {
			return pick(r, terms)
		}
		return "(" + expression(depth-1) + pick(r, []string{" + ", " + ", " & ", " - "}) + expression(depth-1) + ")"
	}
	var permissions string
	for i, frame := range []string{"%s", "%s", "(%s + org->view) - banned", "(parent->view + %s) - banned"} {
		permissions += fmt.Sprintf("permission p%d = "+frame+"\n", i, expression(1+r.IntN(4)))
		terms = append(terms, fmt.Sprint("p", i))
	}
	return `use chained_arrows
		use self
		caveat positive(n int) { 10 / n > 0 }
		definition user {}
		definition team { relation member: user | team#member }
		definition org {
			relation view: user | user:* | team#member
			relation blocked: user | user with positive
		}
		definition folder {
			relation org: org
			relation parent: folder
			relation viewer: user | user with positive | team#member
			relation blocked: user | user:*
			permission view = viewer + parent->view
		}
		definition doc {
			relation org: org
			relation parent: folder | org
			relation tag: folder
			relation copy: doc
			relation owner: user
			relation viewer: user | team#member
			relation banned: user | user with positive | team#member
			relation guest: user with positive | user:* with positive
			relation public: user:*
			` + permissions + "}"
}

// tableTuples returns tuples for a result of tableSchema. There are so few users that most rows have own grants or bans for each.
func tableTuples(r *rand.Rand, s *schema.Schema, docs int) (tuples []tuple.Tuple) {
	counts := map[string]int{"user": 3, "team": 4, "org": 3 + docs/50, "folder": docs / 5, "doc": docs}
	for _, d := range s.Definitions {
		for _, relation := range d.Relations {
			for id := 0; id < counts[d.Name] && !relation.IsPermission(); id++ {
				n := r.IntN(3)
				if slices.Contains([]string{"org", "parent", "copy", "owner"}, relation.Name) {
					n = min(n, 1)
				}
				for range n {
					allowed := pick(r, relation.Types)
					subject := tuple.Subject{Type: allowed.Type, ID: fmt.Sprint(r.IntN(counts[allowed.Type])), Relation: allowed.Relation}
					if allowed.Wildcard {
						subject.ID = tuple.Wildcard
					}
					object := tuple.Object{Type: d.Name, ID: fmt.Sprint(id)}
					tuples = append(tuples, tuple.Tuple{Object: object, Relation: relation.Name, Subject: subject, Caveat: allowed.Caveat})
				}
			}
		}
	}
	return oracletest.Distinct(tuples)
}

func TestRowFilter_AgreesOnTablesWithManyOwnGrantsAndBans(t *testing.T) {
	compared := map[string]int{}
	oracletest.ForEachSeed(t, 48, func(seed uint64) {
		text := tableSchema(rand.New(rand.NewPCG(seed, 1)))
		w := newWorldOf(t, seed, parse(t, text))
		isRecursive := regexp.MustCompile(`p0 = .*p0`).MatchString(text)
		docs := 30
		if seed%20 == 0 {
			docs = 200
		}
		tuples := tableTuples(w.Rand, w.Schema, docs)
		r := &reading{world: w, view: w.TouchAll(tuples), compared: compared, operation: "row filter"}
		r.rev = uint64(len(w.Entries))
		w.Tuples[r.rev] = tuples
		for _, subject := range []string{"user:0", "user:1", pick(w.Rand, []string{"team:0#member", "doc:0", "doc:1#viewer", "user:stranger"})} {
			// The caveat is conditional, true, false, or fails.
			context := pick(w.Rand, []string{`{}`, `{}`, `{"n": 1}`, `{"n": -1}`, `{"n": 0}`})
			r.query = graph.Query{
				Object: tuple.Object{Type: "doc", ID: "0"}, Subjects: []tuple.Subject{harness.Must(tuple.ParseSubject(subject))}, Now: random.Begin,
				Context: harness.Must(tuple.DecodeContext([]byte(context))), Contextual: sample(r, tableTuples(w.Rand, w.Schema, 35), 4*w.Rand.IntN(2)),
			}
			r.table = w.Solve(r.rev, &r.query)
			for i := range 48 {
				r.query.Permission = fmt.Sprint("p", i%4)
				c := newFilterCase(r, w.Schema.Definition("doc"))
				c.reportsFailures = !isRecursive
				c.verify()
			}
		}
	})
	t.Logf("cases: %v", compared)
	for what, least := range map[string]int{
		"rows allowed by columns": 2000, "rows granted by ID": 2000, "rows banned by ID": 400, "allowed rows outside within": 1000, "conditional rows": 1000,
		"fallbacks": 100, "errors because a check fails": 40, "errors because the list is too large": 100,
	} {
		if got := compared["row filter: "+what]; got < oracletest.MinCases(least) {
			t.Errorf("got %d %s, want at least %d", got, what, oracletest.MinCases(least))
		}
	}
}
