package validationfile

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// A member is one line in the "validation" section of a file. It names a subject that is expected to have a
// permission.
type member struct {
	// text is the subject, such as "user:ann". It is "user:ann[...]" if the permission depends on a
	// caveat, and "user:* - {user:rex}" for a wildcard with exceptions.
	text string

	// via is the sorted list of relations whose tuples name the subject. Each has the form
	// "<object#relation>".
	via []string
}

var (
	memberForm       = regexp.MustCompile(`^\[(.+)\] is (<[^>]+>(?:/<[^>]+>)*)$`)
	memberSyntaxHint = `an expected subject looks like "[user:ann] is <doc:readme#viewer>", with several relations as <a>/<b>`
)

// parseMember parses a line such as "[user:ann] is <doc:a#viewer>/<doc:a#owner>".
func parseMember(text string) (member, error) {
	m := memberForm.FindStringSubmatch(strings.TrimSpace(text))
	if m == nil {
		return member{}, errors.New(memberSyntaxHint)
	}
	// Split only before "<", because IDs may contain slashes.
	via := strings.Split(m[2], "/<")
	for i := range via[1:] {
		via[i+1] = "<" + via[i+1]
	}
	slices.Sort(via)
	return member{text: normalizeMember(m[1]), via: via}, nil
}

// normalizeMember sorts the exceptions of a wildcard, so that subjects can be compared as text.
func normalizeMember(text string) string {
	base, except, ok := strings.Cut(text, " - {")
	if !ok {
		return strings.TrimSpace(text)
	}
	names := strings.Split(strings.TrimSuffix(strings.TrimSpace(except), "}"), ",")
	for i := range names {
		names[i] = strings.TrimSpace(names[i])
	}
	return wildcardText(base, names)
}

// wildcardText formats a wildcard with its exceptions, as in "user:* - {user:rex}". It sorts the exceptions
// in place.
func wildcardText(base string, except []string) string {
	if len(except) == 0 {
		return base
	}
	slices.Sort(except)
	return base + " - {" + strings.Join(except, ", ") + "}"
}

// expect compares the subjects that have a permission with the subjects that e lists.
func (ev *evaluator) expect(ctx context.Context, file string, e Expectation) (errs Errors) {
	fail := func(line int, format string, args ...any) {
		errs = append(errs, &Error{Name: file, Line: line, Text: e.Target.Text + ": " + fmt.Sprintf(format, args...)})
	}

	found, err := ev.members(ctx, e)
	if err != nil {
		fail(e.Target.Line, "%v", err)
		return errs
	}

	for _, line := range e.Subjects {
		want, err := parseMember(line.Text)
		if err != nil {
			fail(line.Line, "%q: %v", line.Text, err)
			continue
		}

		via, ok := found[want.text]
		delete(found, want.text)
		switch {
		case !ok:
			fail(line.Line, "[%s] is expected but does not have the permission", want.text)
		case !slices.Equal(via, want.via):
			fail(line.Line, "[%s] is %s, not %s", want.text, strings.Join(via, "/"), strings.Join(want.via, "/"))
		}
	}

	for _, text := range slices.Sorted(maps.Keys(found)) {
		fail(e.Target.Line, "[%s] is %s, but is not listed", text, strings.Join(found[text], "/"))
	}
	return errs
}

// target parses e.Target.
func (e Expectation) target() (o tuple.Object, permission string, err error) {
	object, permission, ok := strings.Cut(e.Target.Text, "#")
	if !ok {
		return tuple.Object{}, "", errors.New("expected object#permission, for example doc:readme#view")
	}
	o, err = tuple.ParseObject(object)
	return o, permission, err
}

// members computes the actual subjects of an expectation's permission. The result maps each subject to the
// relations that grant it access. Keys are formatted like member.text, and values like member.via.
func (ev *evaluator) members(ctx context.Context, expectation Expectation) (map[string][]string, error) {
	o, permission, err := expectation.target()
	if err != nil {
		return nil, err
	}
	subjects, err := ev.reach(ctx, atom{o, permission})
	if err != nil {
		return nil, err
	}
	found := make(map[string][]string)
	for subject, e := range subjects {
		var except []string
		for excluded, exception := range e.except {
			except = append(except, exception.subjectText(excluded))
		}
		found[wildcardText(e.subjectText(subject), except)] = e.via
	}
	return found, nil
}
