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

// member is a subject that has a permission: text is "user:ann",
// "user:ann[...]" if a caveat is on its path, "user:* - {user:rex}" for a
// wildcard; via are the relations in which the subject itself is written.
type member struct {
	text string
	via  []string // "<object#relation>", sorted
}

var (
	memberForm = regexp.MustCompile(`^\[(.+)\] is (<[^>]+>(?:/<[^>]+>)*)$`)
	memberFix  = `an expected subject looks like "[user:ann] is <doc:readme#viewer>", with several relations as <a>/<b>`
)

func parseMember(text string) (member, error) {
	m := memberForm.FindStringSubmatch(strings.TrimSpace(text))
	if m == nil {
		return member{}, errors.New(memberFix)
	}
	via := strings.Split(m[2], "/<")
	for i := range via[1:] {
		via[i+1] = "<" + via[i+1]
	}
	slices.Sort(via)
	return member{normalMember(m[1]), via}, nil
}

// normalMember orders the subjects that a wildcard leaves out.
func normalMember(text string) string {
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

func wildcardText(base string, except []string) string {
	if len(except) == 0 {
		return base
	}
	slices.Sort(except)
	return base + " - {" + strings.Join(except, ", ") + "}"
}

// expect compares the subjects of one permission with those listed.
func (w *evaluator) expect(ctx context.Context, file string, e Expectation) (errs Errors) {
	fail := func(line int, format string, args ...any) {
		errs = append(errs, &Error{Name: file, Line: line, Text: e.Target.Text + ": " + fmt.Sprintf(format, args...)})
	}
	found, err := w.members(ctx, e.Target.Text)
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

// members finds everyone who has a permission, by the text of a member.
func (w *evaluator) members(ctx context.Context, target string) (map[string][]string, error) {
	object, permission, ok := strings.Cut(target, "#")
	if !ok {
		return nil, errors.New("expected object#permission, for example doc:readme#view")
	}
	o, err := tuple.ParseObject(object)
	if err != nil {
		return nil, err
	}
	subjects, err := w.reach(ctx, row{o, permission})
	if err != nil {
		return nil, err
	}
	found := make(map[string][]string)
	for s, m := range subjects {
		var except []string
		for s, m := range m.except {
			except = append(except, m.text(s))
		}
		found[wildcardText(m.text(s), except)] = m.via
	}
	return found, nil
}
