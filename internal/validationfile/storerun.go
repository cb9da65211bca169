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

// A StoreResult is the outcome of the tests of a store file.
type StoreResult struct {
	Schema                       *schema.Schema // nil = the model is invalid or the file unreadable
	Tuples, Tests, Checks, Lists int
	Errors                       Errors
}

// ValidateStore runs the tests of one of OpenFGA's store files, with the answers that the OpenFGA API
// would give. Its error is not the file's fault.
func ValidateStore(ctx context.Context, name string, data []byte, read ModelReader) (*StoreResult, error) {
	var f storeFile
	var text string
	var shared []located[storeTuple]
	invalid := decodeStrictly(name, data, &f)
	if invalid == nil {
		text, invalid = f.schemaText(name, read)
	}
	if invalid == nil {
		shared, invalid = readTuples(name, f.Tuples, append([]located[string]{f.TupleFile}, f.TupleFiles...)...)
	}
	if invalid != nil {
		return &StoreResult{Errors: Errors{invalid}}, nil
	}
	parsed, err := schema.Parse(text)
	if err != nil {
		return nil, err
	}
	r := &storeRun{ctx: ctx, file: name, StoreResult: StoreResult{Schema: parsed, Tuples: len(shared), Tests: len(f.Tests)}}
	base, err := r.load(shared)
	for i := 0; i < len(f.Tests) && base != nil && err == nil; i++ {
		err = r.test(base, shared, &f.Tests[i])
	}
	return &r.StoreResult, cmp.Or(err, context.Cause(ctx))
}

type storeRun struct {
	StoreResult
	ctx  context.Context
	file string
	name string     // of the current test
	w    *evaluator // with its tuples
}

// load returns an evaluator with tuples, or reports the invalid ones and returns nil.
func (r *storeRun) load(all []located[storeTuple]) (*evaluator, error) {
	s := store.New(store.Options{})
	g, err := graph.Compile(r.Schema, s.Symbols())
	if err != nil {
		return nil, err
	}
	var tuples []tuple.Tuple
	seen := map[tuple.Key]located[storeTuple]{}
	for _, at := range all {
		t, err := at.value.tuple()
		if err == nil {
			err = g.CheckTuple(t)
		}
		if first, isDuplicate := seen[t.Key()]; err == nil && isDuplicate {
			err = fmt.Errorf("%s is a duplicate of %s:%d", t.Key(), first.value.file, first.line)
		}
		if err != nil {
			r.Errors = append(r.Errors, &Error{Name: at.value.file, Line: at.line, Text: err.Error()})
			continue
		}
		seen[t.Key()], tuples = at, append(tuples, t)
	}
	if len(tuples) < len(all) {
		return nil, nil
	}
	return newEvaluator(s, g, tuples)
}

func (r *storeRun) test(base *evaluator, shared []located[storeTuple], t *storeTest) (err error) {
	own, invalid := readTuples(r.file, t.Tuples, t.TupleFile)
	if invalid != nil {
		r.Errors = append(r.Errors, invalid)
		return nil
	}
	r.name, r.w, r.Tuples = t.Name, base, r.Tuples+len(own)
	if len(own) > 0 {
		if r.w, err = r.load(slices.Concat(shared, own)); r.w == nil || err != nil {
			return err
		}
	}
	first := len(r.Errors)
	for _, c := range t.Check {
		r.report(c.line, "check", r.checks(c.value, c.line))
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

// report records the failure of a question, if there is one.
func (r *storeRun) report(line int, question string, err error) {
	if err == nil {
		return
	}
	e := &Error{Name: r.file, Line: line, Text: fmt.Sprintf("test %q: %s: %v", r.name, question, err)}
	if wrong := new(wrongAnswer); errors.As(err, &wrong) {
		e.Reason = wrong.reason
	}
	r.Errors = append(r.Errors, e)
}

// checks runs the assertions of c. Its error says what is wrong with c as a whole.
func (r *storeRun) checks(c checkTest, line int) error {
	if (c.User == "") == (len(c.Users) == 0) || (c.Object == "") == (len(c.Objects) == 0) {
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

func (r *storeRun) check(object, relation, user string, values map[string]any, want located[bool]) error {
	if want.line == 0 {
		return errors.New("expected true or false")
	}
	q, err := r.question(object, relation, user, values)
	if err != nil {
		return err
	}
	answer, err := r.w.graph.Check(r.ctx, r.w.view, q)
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
	return r.w.question(tuple.Key{Object: o, Relation: relation, Subject: s}, values), err
}

// unnamedID is an ID that no tuple has: its permissions come from wildcards.
const unnamedID = "\u2400nobody"

// parseUser parses the subject of a question, where a wildcard means a subject that no tuple names.
func parseUser(user string) (tuple.Subject, error) {
	s, err := tuple.ParseSubject(user)
	if s.IsWildcard() {
		s.ID = unnamedID
	}
	return s, err
}

func (r *storeRun) explain(q *graph.Question) string {
	why, _ := reason.Explain(r.ctx, r.w.graph, r.w.view, q)
	if why.Root == nil {
		return ""
	}
	return strings.ReplaceAll(why.String(), unnamedID, tuple.Wildcard)
}

// isAllowed converts a decision as the OpenFGA API does: missing context is an error, and a decision
// that depends on its own negation is false.
func isAllowed(d graph.Decision, missing []string, err error) (bool, error) {
	switch cycle := new(graph.NegativeCycleError); {
	case errors.As(err, &cycle):
		return false, nil
	case err == nil && d == graph.Conditional:
		return false, fmt.Errorf("the context lacks %s", strings.Join(missing, ", "))
	}
	return err == nil && d == graph.Allowed, err
}

// contextValues converts a context from YAML to the values of JSON.
func contextValues(values map[string]any) (map[string]any, error) {
	text, err := contextText(values)
	if text == "" {
		return nil, err
	}
	return tuple.DecodeContext([]byte(text))
}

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
		want, got := l.Assertions[relation], &listed{prefix: l.Type + ":"}
		q := &graph.ObjectsQuestion{Type: l.Type, Permission: relation, Subjects: []tuple.Subject{subject}, Context: values, Now: r.w.now}
		_, err := r.w.graph.ListObjects(r.ctx, r.w.view, q, got.add)
		if err = cmp.Or(err, got.err); err == nil {
			err = r.compare(got.all, want.value, func(object string) (*graph.Question, error) { return r.question(object, relation, l.User, values) })
		}
		r.Lists++
		r.report(cmp.Or(want.line, line), fmt.Sprintf("list_objects %s#%s@%s", l.Type, relation, l.User), err)
	}
	return nil
}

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
	filter, suffix := l.UserFilter[0], ""
	if filter.Relation != "" {
		suffix = "#" + filter.Relation
	}
	for _, relation := range slices.Sorted(maps.Keys(l.Assertions)) {
		want, got := l.Assertions[relation], &listed{prefix: filter.Type + ":", suffix: suffix}
		q := &graph.SubjectsQuestion{Object: object, Permission: relation, Type: filter.Type, Relation: filter.Relation, Context: values, Now: r.w.now}
		_, err := r.w.graph.ListSubjects(r.ctx, r.w.view, q, got.add)
		if err = cmp.Or(err, got.err); err == nil {
			err = r.compare(got.all, want.value.Users, func(user string) (*graph.Question, error) { return r.question(l.Object, relation, user, values) })
		}
		r.Lists++
		r.report(cmp.Or(want.line, line), fmt.Sprintf("list_users %s#%s@%s%s", l.Object, relation, filter.Type, suffix), err)
	}
	return nil
}

// listed collects the allowed results of a list, up to the first without a decision.
type listed struct {
	prefix, suffix string // of each ID
	all            []string
	err            error
}

func (l *listed) add(result graph.Listed) bool {
	allowed, err := isAllowed(result.Decision, result.Missing, result.Err)
	if allowed {
		l.all = append(l.all, l.prefix+result.ID+l.suffix)
	}
	l.err = err
	return err == nil
}

// compare fails if two lists differ, except in order. It explains the check of the first difference.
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
