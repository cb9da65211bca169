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
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// StoreCounts counts the tuples and tests in a store file, and the assertions that were run.
type StoreCounts struct{ Tuples, Tests, Checks, Lists int }

// validateStore runs the tests of a store file, whose schema is parsed. It gives the same answers as pemba's
// OpenFGA API.
func (f *File) validateStore(ctx context.Context, parsed *schema.Schema) (*Result, error) {
	r := &storeRun{ctx: ctx, file: f, schema: parsed, StoreCounts: StoreCounts{Tuples: len(f.Tuples), Tests: len(f.storeTests)}}
	base, shared, err := r.load(f.Tuples)
	for i := 0; i < len(f.storeTests) && base != nil && err == nil; i++ {
		err = r.test(base, &f.storeTests[i])
	}
	return &Result{IsSchemaValid: true, Tuples: shared, Errors: r.Errors, Store: r.StoreCounts}, cmp.Or(err, context.Cause(ctx))
}

// A storeRun holds the state of validateStore.
type storeRun struct {
	StoreCounts
	Errors Errors

	ctx    context.Context
	file   *File
	schema *schema.Schema

	// testName is the name of the current test.
	testName string

	// evaluator holds the shared tuples and the tuples of the current test.
	evaluator *evaluator
}

// load returns the valid tuples in lines, and an evaluator for them. If any tuple is invalid, it records
// the mistakes and returns a nil evaluator and a nil error.
func (r *storeRun) load(lines []TupleLine) (*evaluator, []tuple.Tuple, error) {
	s := store.New(store.Options{})
	g, err := graph.Compile(r.schema, s.Symbols())
	if err != nil {
		return nil, nil, err
	}
	source := &File{Kind: StoreFile, Tuples: lines}
	tuples, errs := source.CheckTuples(g)
	if len(errs) > 0 {
		r.Errors = append(r.Errors, errs...)
		return nil, tuples, nil
	}
	ev, err := newEvaluator(s, g, tuples)
	return ev, tuples, err
}

// test runs one test. base holds the shared tuples, and is used if the test adds none.
func (r *storeRun) test(base *evaluator, t *storeTest) error {
	testTuples, err := r.file.readTuples(t.Tuples, t.TupleFile)
	if invalid, ok := errors.AsType[*Error](err); ok {
		r.Errors = append(r.Errors, invalid)
		return nil
	}
	if err != nil {
		return err
	}
	r.testName = t.Name
	r.evaluator = base
	r.Tuples += len(testTuples)
	if len(testTuples) > 0 {
		r.evaluator, _, err = r.load(slices.Concat(r.file.Tuples, testTuples))
		if r.evaluator == nil || err != nil {
			return err
		}
	}
	first := len(r.Errors)
	for _, c := range t.Check {
		r.report(c.line, "check", r.runChecks(c.value, c.line))
	}
	for _, l := range t.ListObjects {
		r.report(l.line, "list_objects", r.listObjects(l.value, l.line))
	}
	for _, l := range t.ListUsers {
		r.report(l.line, "list_users", r.listUsers(l.value, l.line))
	}
	slices.SortStableFunc(r.Errors[first:], func(a, b *Error) int { return a.Line - b.Line })
	return nil
}

// A wrongAnswer is a failed assertion with the reason for the actual answer.
type wrongAnswer struct{ text, reason string }

func (e *wrongAnswer) Error() string { return e.text }

// report records err as the failure of a question. It does nothing if err is nil.
func (r *storeRun) report(line int, question string, err error) {
	if err == nil {
		return
	}
	e := &Error{Name: r.file.Name, Line: line, Text: fmt.Sprintf("test %q: %s: %v", r.testName, question, err)}
	if wrong := new(wrongAnswer); errors.As(err, &wrong) {
		e.Reason = wrong.reason
	}
	r.Errors = append(r.Errors, e)
}

// runChecks runs the assertions of c and records those that fail. It returns an error if c itself is
// malformed.
func (r *storeRun) runChecks(c checkTest, line int) error {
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
				r.Checks++
				r.report(cmp.Or(want.line, line), fmt.Sprintf("check %s#%s@%s", object, relation, user), r.check(object, relation, user, values, want))
			}
		}
	}
	return nil
}

// check runs one assertion. It returns a *wrongAnswer if the decision is not the expected one.
func (r *storeRun) check(object, relation, user string, values map[string]any, want located[bool]) error {
	if want.line == 0 {
		// The assertion has no value in the file.
		return errors.New("expected true or false")
	}
	q, err := r.question(object, relation, user, values)
	if err != nil {
		return err
	}
	answer, err := r.evaluator.graph.Check(r.ctx, r.evaluator.view, q)
	got, err := isAllowed(answer.Decision, answer.Missing, err)
	if err != nil || got == want.value {
		return err
	}
	return &wrongAnswer{fmt.Sprintf("%t, not %t", got, want.value), r.explain(q)}
}

func (r *storeRun) question(object, relation, user string, values map[string]any) (*graph.Question, error) {
	o, err := tuple.ParseObject(object)
	if err != nil {
		return nil, err
	}
	s, err := parseUser(user)
	return r.evaluator.question(tuple.Key{Object: o, Relation: relation, Subject: s}, values), err
}

// unnamedID is an ID that appears in no tuple. A subject with this ID has only the permissions that
// wildcards give.
const unnamedID = "\u2400nobody"

// parseUser parses the subject of a question. It replaces a wildcard by unnamedID, because OpenFGA
// treats a question about "user:*" as one about a user whom no tuple names.
func parseUser(user string) (tuple.Subject, error) {
	s, err := tuple.ParseSubject(user)
	if s.IsWildcard() {
		s.ID = unnamedID
	}
	return s, err
}

// explain returns the reason for the decision on q, or "" if it cannot be explained.
func (r *storeRun) explain(q *graph.Question) string {
	why, _ := reason.Explain(r.ctx, r.evaluator.graph, r.evaluator.view, q)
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
	text, err := contextText(values)
	if text == "" {
		return nil, err
	}
	return tuple.DecodeContext([]byte(text))
}

// listObjects runs the assertions of l and records those that fail. It returns an error if l itself is
// malformed.
func (r *storeRun) listObjects(l objectsTest, line int) error {
	values, err := contextValues(l.Context)
	if err != nil {
		return err
	}
	subject, err := parseUser(l.User)
	if err != nil {
		return err
	}
	for _, relation := range slices.Sorted(maps.Keys(l.Assertions)) {
		want := l.Assertions[relation]
		got := &listCollector{prefix: l.Type + ":"}
		q := &graph.ObjectsQuestion{Type: l.Type, Permission: relation, Subjects: []tuple.Subject{subject}, Context: values, Now: r.evaluator.now}
		_, err := r.evaluator.graph.ListObjects(r.ctx, r.evaluator.view, q, got.add)
		err = cmp.Or(err, got.err)
		if err == nil {
			err = r.compare(got.allowed, want.value, func(object string) (*graph.Question, error) { return r.question(object, relation, l.User, values) })
		}
		r.Lists++
		r.report(cmp.Or(want.line, line), fmt.Sprintf("list_objects %s#%s@%s", l.Type, relation, l.User), err)
	}
	return nil
}

// listUsers runs the assertions of l and records those that fail. It returns an error if l itself is
// malformed.
func (r *storeRun) listUsers(l usersTest, line int) error {
	if len(l.UserFilter) != 1 {
		return errors.New("user_filter must have exactly one type")
	}
	values, err := contextValues(l.Context)
	if err != nil {
		return err
	}
	object, err := tuple.ParseObject(l.Object)
	if err != nil {
		return err
	}
	filter := l.UserFilter[0]
	suffix := ""
	if filter.Relation != "" {
		suffix = "#" + filter.Relation
	}
	for _, relation := range slices.Sorted(maps.Keys(l.Assertions)) {
		want := l.Assertions[relation]
		got := &listCollector{prefix: filter.Type + ":", suffix: suffix}
		q := &graph.SubjectsQuestion{Object: object, Permission: relation, Type: filter.Type, Relation: filter.Relation, Context: values, Now: r.evaluator.now}
		_, err := r.evaluator.graph.ListSubjects(r.ctx, r.evaluator.view, q, got.add)
		err = cmp.Or(err, got.err)
		if err == nil {
			err = r.compare(got.allowed, want.value.Users, func(user string) (*graph.Question, error) { return r.question(l.Object, relation, user, values) })
		}
		r.Lists++
		r.report(cmp.Or(want.line, line), fmt.Sprintf("list_users %s#%s@%s%s", l.Object, relation, filter.Type, suffix), err)
	}
	return nil
}

// A listCollector collects the allowed results of a list. It stops at the first result that is an
// error or lacks context.
type listCollector struct {
	// prefix and suffix are put around each ID, to form an object or a subject.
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

// compare returns a *wrongAnswer if the two lists differ in more than their order. Its reason
// explains the first differing item, for which question returns the matching check.
func (r *storeRun) compare(got, want []string, question func(string) (*graph.Question, error)) error {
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
	wrong := &wrongAnswer{text: "the list " + strings.Join(parts, ", and ")}
	if q, err := question(append(missing, extra...)[0]); err == nil {
		wrong.reason = r.explain(q)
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
