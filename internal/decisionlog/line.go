// Package decisionlog writes and reads decision logs, which have one line of JSON for each check
// or list. docs/guides/decisions.md describes the fields.
package decisionlog

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// Kind says what a line is about.
type Kind uint8

// The kinds of lines.
const (
	KindCheck     Kind = iota
	KindList           // its question has types and relations, but no IDs
	KindIAM            // a question to the IAM, which is not parsed
	KindMalformed      // a check that failed, and whose question cannot be parsed
	KindDropped        // says how many lines were dropped
)

// A Line is a parsed line. One that is only a question has no more than Object, Permission and Subject.
type Line struct {
	Number int // in its file, from 1
	Kind   Kind

	Time           time.Time // at which expiries were evaluated
	Caller, Tenant string
	Model          string // ID of an OpenFGA model that was not the newest
	Token          string
	Consistency    string

	Object           tuple.Object
	Permission       string
	Subject          tuple.Subject
	Context          string // a JSON object, "" = none
	Contextual       []tuple.Tuple
	IsContextOmitted bool // the question had context or contextual tuples, which were not recorded

	Decision string  // allowed, denied, conditional or error
	Error    string  // the reason of an error
	Share    float64 // of such lines that were recorded, above 0 and up to 1
	Dropped  uint64  // of KindDropped
}

// fields are the fields of a line that Parse uses.
type fields struct {
	Time                                      time.Time
	Caller, Tenant, Model, Token, Consistency string
	List, Type, Object, Permission, Subject   string
	Context                                   json.RawMessage
	Contextual                                []string
	ContextOmitted                            bool `json:"context_omitted"`
	Decision, Error                           string
	Share                                     float64
	Dropped                                   uint64
}

// Parse parses a line of a decision log, or a question as ParseQuestion does. It ignores unknown fields.
func Parse(text string) (Line, error) {
	if !strings.HasPrefix(text, "{") {
		q, err := ParseQuestion(text)
		return Line{Object: q.Object, Permission: q.Relation, Subject: q.Subject, Share: 1}, err
	}
	var f fields
	if err := json.Unmarshal([]byte(text), &f); err != nil {
		return Line{}, fmt.Errorf("this is not a line of a decision log: %w", err)
	}
	l := Line{
		Time: f.Time, Caller: f.Caller, Tenant: f.Tenant, Model: f.Model, Token: f.Token, Consistency: f.Consistency, Permission: f.Permission,
		IsContextOmitted: f.ContextOmitted, Decision: f.Decision, Error: f.Error, Share: cmp.Or(f.Share, 1), Dropped: f.Dropped,
	}
	switch {
	case f.Dropped > 0:
		l.Kind = KindDropped
	case strings.HasPrefix(f.Tenant, "_"):
		l.Kind = KindIAM
	case f.List != "":
		l.Kind = KindList
		l.Object.Type, _, _ = strings.Cut(cmp.Or(f.Object, f.Type), ":")
		subject, relation, _ := strings.Cut(cmp.Or(f.Subject, f.Type), "#")
		l.Subject.Type, _, _ = strings.Cut(subject, ":")
		l.Subject.Relation = relation
	default:
		if err := l.setQuestion(&f); err != nil && f.Error == "" {
			return Line{}, err
		} else if err != nil {
			l.Kind = KindMalformed
		}
	}
	return l, nil
}

func (l *Line) setQuestion(f *fields) (err error) {
	if f.Object == "" || f.Permission == "" || f.Subject == "" {
		return errors.New(`a check needs the fields "object", "permission" and "subject"`)
	}
	if l.Object, err = tuple.ParseObject(f.Object); err != nil {
		return err
	}
	if l.Subject, err = tuple.ParseSubject(f.Subject); err != nil {
		return err
	}
	if l.Context = string(f.Context); l.Context != "" {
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

// ParseQuestion parses "object permission subject" or "object#permission@subject".
func ParseQuestion(text string) (q tuple.Key, err error) {
	if words := strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || r == '\t' }); len(words) == 3 {
		if q.Object, err = tuple.ParseObject(words[0]); err != nil {
			return q, err
		}
		q.Relation = words[1]
		q.Subject, err = tuple.ParseSubject(words[2])
		return q, err
	}
	t, err := tuple.ParseTuple(text)
	if err != nil || t.IsConditional() {
		return q, fmt.Errorf("question %.200q: expected OBJECT PERMISSION SUBJECT, for example doc:readme view user:ann", text)
	}
	return t.Key(), nil
}
