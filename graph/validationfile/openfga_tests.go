package validationfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// OpenFGACounts counts the tuples, tests, check assertions and list assertions in an OpenFGA store file.
type OpenFGACounts struct{ Tuples, Tests, Checks, Lists int }

// An openFGATestConverter converts the tests of an OpenFGA store file to this package's form. The converted
// tests get the same results as pemba's OpenFGA API.
type openFGATestConverter struct {
	file   *File
	counts OpenFGACounts
	// The name and the converted assertions of the current entry in "tests".
	testName string
	tests    []test
}

// openFGATestGroups returns a test group for each entry of "tests" in an OpenFGA store file.
func (f *File) openFGATestGroups() (groups []testGroup, counts OpenFGACounts) {
	tc := &openFGATestConverter{file: f, counts: OpenFGACounts{Tuples: len(f.Tuples), Tests: len(f.openFGATests)}}
	for i := range f.openFGATests {
		groups = append(groups, tc.group(&f.openFGATests[i]))
	}
	return groups, tc.counts
}

// group converts one entry of "tests". Each malformed part becomes a test that always fails.
func (tc *openFGATestConverter) group(t *openFGATest) testGroup {
	tuples, err := tc.file.readTuples(t.Tuples, t.TupleFile)
	if err != nil {
		invalid, hasLine := errors.AsType[*Error](err)
		if !hasLine {
			invalid = &Error{Name: tc.file.Name, Line: 1, Text: err.Error()}
		}
		return testGroup{tests: []test{{run: func(context.Context, *evaluator) Errors { return Errors{invalid} }}}}
	}

	tc.testName = t.Name
	tc.tests = nil
	tc.counts.Tuples += len(tuples)
	for _, c := range t.Check {
		tc.addError(c.line, "check", tc.addChecks(c.value, c.line))
	}
	for _, l := range t.ListObjects {
		tc.addError(l.line, "list_objects", tc.addObjectLists(l.value, l.line))
	}
	for _, l := range t.ListUsers {
		tc.addError(l.line, "list_users", tc.addUserLists(l.value, l.line))
	}
	return testGroup{tuples: tuples, tests: tc.tests}
}

// An assertionError reports a failed assertion. reason explains the actual result.
type assertionError struct{ text, reason string }

func (e *assertionError) Error() string { return e.text }

// add adds a test that runs the given assertion. The query string describes the test in the failure message.
func (tc *openFGATestConverter) add(line int, query string, target schema.RelationName, assert func(context.Context, *evaluator) error) {
	file := tc.file.Name
	testName := tc.testName
	run := func(ctx context.Context, ev *evaluator) Errors {
		err := assert(ctx, ev)
		if err == nil {
			return nil
		}
		e := &Error{Name: file, Line: line, Text: fmt.Sprintf("test %q: %s: %v", testName, query, err)}
		if wrong, ok := errors.AsType[*assertionError](err); ok {
			e.Reason = wrong.reason
		}
		return Errors{e}
	}
	tc.tests = append(tc.tests, test{target: target, run: run})
}

// addError adds a test that fails with err, unless err is nil.
func (tc *openFGATestConverter) addError(line int, query string, err error) {
	if err != nil {
		tc.add(line, query, schema.RelationName{}, func(context.Context, *evaluator) error { return err })
	}
}

// addChecks adds the assertions of c. It returns an error if c itself is malformed.
func (tc *openFGATestConverter) addChecks(c checkTest, line int) error {
	hasOneUserField := (c.User != "") != (len(c.Users) > 0)
	hasOneObjectField := (c.Object != "") != (len(c.Objects) > 0)
	if !hasOneUserField || !hasOneObjectField {
		return errors.New("use exactly one of user and users, and one of object and objects")
	}
	values, err := contextValues(c.Context)
	if err != nil {
		return err
	}

	if c.User != "" {
		c.Users = []string{c.User}
	}
	if c.Object != "" {
		c.Objects = []string{c.Object}
	}

	for _, relation := range slices.Sorted(maps.Keys(c.Assertions)) {
		want := c.Assertions[relation]
		for _, user := range c.Users {
			for _, object := range c.Objects {
				typ, _, _ := strings.Cut(object, ":")
				assert := func(ctx context.Context, ev *evaluator) error {
					return ev.openFGACheck(ctx, object, relation, user, values, want)
				}
				tc.counts.Checks++
				tc.add(cmp.Or(want.line, line), fmt.Sprintf("check %s#%s@%s", object, relation, user), schema.RelationName{Type: typ, Name: relation}, assert)
			}
		}
	}
	return nil
}

// openFGACheck runs one check assertion. It returns an *assertionError if the decision is not the expected
// one.
func (ev *evaluator) openFGACheck(ctx context.Context, object, relation, user string, values map[string]any, want located[bool]) error {
	if want.line == 0 {
		// The assertion has no value in the file.
		return errors.New("expected true or false")
	}
	q, err := ev.openFGAQuery(object, relation, user, values)
	if err != nil {
		return err
	}
	result, err := ev.graph.Check(ctx, ev.view, q)
	got, err := isAllowed(result.Decision, result.Missing, err)
	if err != nil || got == want.value {
		return err
	}
	return &assertionError{fmt.Sprintf("%t, not %t", got, want.value), ev.explain(ctx, q)}
}

func (ev *evaluator) openFGAQuery(object, relation, user string, values map[string]any) (*graph.Query, error) {
	o, err := tuple.ParseObject(object)
	if err != nil {
		return nil, err
	}
	s, err := parseUser(user)
	return ev.query(tuple.Key{Object: o, Relation: relation, Subject: s}, values), err
}

// unnamedID is an ID that appears in no tuple. A subject with this ID has only the permissions that
// wildcards give.
const unnamedID = "\u2400nobody"

// parseUser parses the subject of a query. It replaces a wildcard with unnamedID, because OpenFGA treats a
// query for "user:*" as a query for a user who appears in no tuple.
func parseUser(user string) (tuple.Subject, error) {
	s, err := tuple.ParseSubject(user)
	if s.IsWildcard() {
		s.ID = unnamedID
	}
	return s, err
}

// explain returns the reason for the decision on q, or "" if it cannot be explained.
func (ev *evaluator) explain(ctx context.Context, q *graph.Query) string {
	why, _ := reason.Explain(ctx, ev.graph, ev.view, q)
	if why.Root == nil {
		return ""
	}
	return strings.ReplaceAll(why.String(), unnamedID, tuple.Wildcard)
}

// isAllowed converts a decision to a boolean in the same way as the OpenFGA API. Missing context is
// an error, and a decision that depends on its own negation is false.
func isAllowed(d graph.Decision, missing []string, err error) (bool, error) {
	switch cycle := new(graph.NegativeCycleError); {
	case errors.As(err, &cycle):
		return false, nil
	case err == nil && d == graph.Conditional:
		return false, fmt.Errorf("the context lacks %s", strings.Join(missing, ", "))
	}
	return err == nil && d == graph.Allowed, err
}

// contextValues converts a context that was decoded from YAML to the types that JSON decodes to.
func contextValues(values map[string]any) (map[string]any, error) {
	text, err := tuple.EncodeContext(values)
	if text == "" {
		return nil, err
	}
	return tuple.DecodeContext([]byte(text))
}

// addObjectLists adds the assertions of test. It returns an error if test itself is malformed.
func (tc *openFGATestConverter) addObjectLists(test objectsTest, line int) error {
	values, err := contextValues(test.Context)
	if err != nil {
		return err
	}
	subject, err := parseUser(test.User)
	if err != nil {
		return err
	}

	for _, relation := range slices.Sorted(maps.Keys(test.Assertions)) {
		want := test.Assertions[relation]
		assert := func(ctx context.Context, ev *evaluator) error {
			got := &listCollector{prefix: test.Type + ":"}
			q := &graph.ObjectsQuery{Type: test.Type, Permission: relation, Subjects: []tuple.Subject{subject}, Context: values, Now: ev.now}
			if _, err := ev.graph.ListObjects(ctx, ev.view, q, got.add); err != nil || got.err != nil {
				return cmp.Or(err, got.err)
			}

			check := func(object string) (*graph.Query, error) {
				return ev.openFGAQuery(object, relation, test.User, values)
			}
			return ev.compare(ctx, got.allowed, want.value, check)
		}

		tc.counts.Lists++
		tc.add(cmp.Or(want.line, line), fmt.Sprintf("list_objects %s#%s@%s", test.Type, relation, test.User),
			schema.RelationName{Type: test.Type, Name: relation}, assert)
	}
	return nil
}

// addUserLists adds the assertions of test. It returns an error if test itself is malformed.
func (tc *openFGATestConverter) addUserLists(test usersTest, line int) error {
	if len(test.UserFilter) != 1 {
		return errors.New("user_filter must have exactly one type")
	}
	values, err := contextValues(test.Context)
	if err != nil {
		return err
	}
	object, err := tuple.ParseObject(test.Object)
	if err != nil {
		return err
	}

	filter := test.UserFilter[0]
	suffix := ""
	if filter.Relation != "" {
		suffix = "#" + filter.Relation
	}

	for _, relation := range slices.Sorted(maps.Keys(test.Assertions)) {
		want := test.Assertions[relation]
		assert := func(ctx context.Context, ev *evaluator) error {
			got := &listCollector{prefix: filter.Type + ":", suffix: suffix}
			q := &graph.SubjectsQuery{Object: object, Permission: relation, Type: filter.Type, Relation: filter.Relation, Context: values, Now: ev.now}
			if _, err := ev.graph.ListSubjects(ctx, ev.view, q, got.add); err != nil || got.err != nil {
				return cmp.Or(err, got.err)
			}

			check := func(user string) (*graph.Query, error) { return ev.openFGAQuery(test.Object, relation, user, values) }
			return ev.compare(ctx, got.allowed, want.value.Users, check)
		}

		query := fmt.Sprintf("list_users %s#%s@%s%s", test.Object, relation, filter.Type, suffix)
		tc.counts.Lists++
		tc.add(cmp.Or(want.line, line), query, schema.RelationName{Type: object.Type, Name: relation}, assert)
	}
	return nil
}

// A listCollector collects the allowed results of a list. It stops at the first result that is an
// error or lacks context.
type listCollector struct {
	// The prefix and suffix turn each ID into a full object or subject name.
	prefix, suffix string
	allowed        []string
	err            error
}

func (l *listCollector) add(result graph.Listed) bool {
	allowed, err := isAllowed(result.Decision, result.Missing, result.Err)
	if allowed {
		l.allowed = append(l.allowed, l.prefix+result.ID+l.suffix)
	}
	l.err = err
	return err == nil
}

// compare returns an *assertionError if the two lists differ, ignoring order. The error explains the decision
// for the first differing item. The last argument builds the check query for an item.
func (ev *evaluator) compare(ctx context.Context, got, want []string, query func(string) (*graph.Query, error)) error {
	missing, extra := difference(want, got), difference(got, want)
	var parts []string
	if len(missing) > 0 {
		parts = append(parts, "lacks "+strings.Join(missing, ", "))
	}
	if len(extra) > 0 {
		parts = append(parts, "also has "+strings.Join(extra, ", "))
	}
	if parts == nil {
		return nil
	}
	wrong := &assertionError{text: "the list " + strings.Join(parts, ", and ")}
	if q, err := query(append(missing, extra...)[0]); err == nil {
		wrong.reason = ev.explain(ctx, q)
	}
	return wrong
}

// difference returns the elements of a that are not in b, sorted.
func difference(a, b []string) []string {
	b = slices.Sorted(slices.Values(b))
	return slices.DeleteFunc(slices.Sorted(slices.Values(a)), func(s string) bool {
		_, found := slices.BinarySearch(b, s)
		return found
	})
}
