// Package decisionlog writes and reads decision logs, which have one line of JSON for each check
// or list. docs/guides/decisions.md describes the fields.
// This package is not part of the supported API and may change in any version.
package decisionlog

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/tuple"
)

// Kind is the type of a log line.
type Kind uint8

// The kinds of lines.
const (
	// KindCheck is a permission check.
	KindCheck Kind = iota
	// KindList is a list request. Its Line has the types and relations of the request, but no IDs.
	KindList
	// KindIAM is a request to the IAM layer. Its Line has a Path instead of an Object.
	KindIAM
	// KindMalformed is a failed check whose request cannot be parsed.
	KindMalformed
	// KindDropped is a notice of how many lines the log has dropped.
	KindDropped
)

// A Line is a parsed line of a decision log. If the line is a plain-text check, such as "doc:readme view
// user:ann", it supplies only Object, Permission and Subject.
type Line struct {
	// Number is the line's number in its file, starting at 1.
	Number int
	Kind   Kind

	// Time is the time that the request used to decide whether tuples had expired.
	Time           time.Time
	Caller, Tenant string
	// Model is the ID of the OpenFGA model that the request used, unless that was the newest model.
	Model       string
	Token       string
	Consistency string

	// Path holds the resource of a KindIAM line and then its ancestors, each as KIND/ID.
	Path       []string
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	// Context is the caveat context as a JSON object, or empty if there was none.
	Context    string
	Contextual []tuple.Tuple
	// IsContextOmitted is true if the request had a context or contextual tuples that were not recorded.
	IsContextOmitted bool

	// Decision is "allowed", "denied", "conditional" or "error".
	Decision string
	// Error is the error's reason if the decision is "error".
	Error string
	// Share is the sampling rate for lines with this decision. It is above 0 and at most 1.
	Share float64
	// Dropped is the number of dropped lines that a KindDropped line reports.
	Dropped uint64
}

// fields holds the JSON fields that Parse decodes from a line.
type fields struct {
	Time                                    time.Time
	Caller, Tenant, Consistency, Decision   string
	List, Type, Object, Permission, Subject string
	Context                                 json.RawMessage
	Ancestors                               []string

	Model          string   `json:"openfga_model_id"`
	Token          string   `json:"consistency_token"`
	Contextual     []string `json:"contextual_tuples"`
	ContextOmitted bool     `json:"context_omitted"`
	Error          string   `json:"error_reason"`
	Share          float64  `json:"sample_ratio"`
	Dropped        uint64   `json:"dropped_count"`
}

// Parse parses either a JSON line of a decision log or a plain-text check such as "doc:readme view user:ann".
// It ignores unknown JSON fields.
func Parse(text string) (Line, error) {
	if !strings.HasPrefix(text, "{") {
		q, err := ParseQuery(text)
		return Line{Object: q.Object, Permission: q.Relation, Subject: q.Subject, Share: 1}, err
	}

	var f fields
	if err := json.Unmarshal([]byte(text), &f); err != nil {
		return Line{}, fmt.Errorf("this is not a line of a decision log: %w", err)
	}
	line := Line{
		Time:             f.Time,
		Caller:           f.Caller,
		Tenant:           f.Tenant,
		Model:            f.Model,
		Token:            f.Token,
		Consistency:      f.Consistency,
		Permission:       f.Permission,
		IsContextOmitted: f.ContextOmitted,
		Decision:         f.Decision,
		Error:            f.Error,
		Share:            cmp.Or(f.Share, 1),
		Dropped:          f.Dropped,
	}

	switch {
	case f.Dropped > 0:
		line.Kind = KindDropped
	case tenantname.Name(f.Tenant).IsReserved():
		line.Kind = KindIAM
		line.Path = append([]string{f.Object}, f.Ancestors...)
		line.Subject.Type, line.Subject.ID, _ = strings.Cut(f.Subject, ":")
	case f.List != "":
		line.Kind = KindList
		// A list request names either an object or a subject. f.Type is the type of the other one, which is
		// being listed.
		line.Object.Type, _, _ = strings.Cut(cmp.Or(f.Object, f.Type), ":")
		subject, relation, _ := strings.Cut(cmp.Or(f.Subject, f.Type), "#")
		line.Subject.Type, _, _ = strings.Cut(subject, ":")
		line.Subject.Relation = relation
	default:
		if err := line.setQuery(&f); err != nil {
			// A check that cannot be parsed is acceptable only if it was logged as failed.
			if f.Error == "" {
				return Line{}, err
			}
			line.Kind = KindMalformed
		}
	}
	return line, nil
}

// setQuery parses the object, subject, context and contextual tuples of a check from f into l.
func (l *Line) setQuery(f *fields) (err error) {
	if f.Object == "" || f.Permission == "" || f.Subject == "" {
		return errors.New(`a check needs the fields "object", "permission" and "subject"`)
	}
	l.Object, err = tuple.ParseObject(f.Object)
	if err != nil {
		return err
	}
	l.Subject, err = tuple.ParseSubject(f.Subject)
	if err != nil {
		return err
	}
	l.Context = string(f.Context)
	if l.Context != "" {
		if _, err := tuple.DecodeContext(f.Context); err != nil {
			return err
		}
	}
	for _, text := range f.Contextual {
		t, err := tuple.ParseTuple(text)
		if err != nil {
			return err
		}
		l.Contextual = append(l.Contextual, t)
	}
	return nil
}

// ParseQuery parses "object permission subject" or "object#permission@subject".
func ParseQuery(text string) (q tuple.Key, err error) {
	if words := strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || r == '\t' }); len(words) == 3 {
		q.Object, err = tuple.ParseObject(words[0])
		if err != nil {
			return q, err
		}
		q.Relation = words[1]
		q.Subject, err = tuple.ParseSubject(words[2])
		return q, err
	}
	t, err := tuple.ParseTuple(text)
	if err != nil || t.IsConditional() {
		return q, fmt.Errorf("query %.200q: expected OBJECT PERMISSION SUBJECT, for example doc:readme view user:ann", text)
	}
	return t.Key(), nil
}
