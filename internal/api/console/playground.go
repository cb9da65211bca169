package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/validationfile"
)

const (
	maxFileBytes = 1 << 20          // bytes of a validation file
	maxTuples    = 10_000           // what one write can hold
	maxPlayTime  = 10 * time.Second // to check a file
	playPath     = Path + "play"
	playFilesURL = Path + "files.json"
)

// playRule is that of a request that replaces a tenant.
var playRule = guard.Rule{Kind: guard.KindWrite, Scopes: authz.ScopeTenant | authz.ScopeSchema | authz.ScopeWrite, MaxRequestBytes: maxFileBytes}

// A File is a validation file with the name that people see.
type File struct {
	Name string
	Text []byte
}

// A Playground is a page of the console on which people edit validation files and see at once
// what follows from them. The valid ones replace the default tenant, so that the other pages
// work on it, too.
type Playground struct {
	files   []byte // replaces files.json of the bundle, which is an empty list
	service *authz.Service
	mu      sync.Mutex // held while a file is checked and loaded
}

// NewPlayground returns a playground that offers files, the first one at the start. An error is
// one in a file.
func NewPlayground(files ...File) (*Playground, error) {
	sections := make([]*validationfile.Sections, len(files))
	for i, f := range files {
		var err error
		if sections[i], err = validationfile.Cut(f.Name, f.Text); err != nil {
			return nil, err
		}
	}
	text, err := json.Marshal(sections)
	if err != nil {
		return nil, fmt.Errorf("encode the files: %w", err)
	}
	return &Playground{files: text}, nil
}

// Register adds the playground to a server that has the console. Its callers can replace the
// default tenant of service.
func (p *Playground) Register(to *guard.Server, service *authz.Service) {
	p.service = service
	to.Handle(
		guard.Handler{Pattern: "GET " + playFilesURL, Rule: guard.PublicRoute, Handler: withSecurityHeaders(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_, _ = w.Write(p.files) // fails only if the client is gone
		})},
		guard.Handler{Pattern: "POST " + playPath, Rule: playRule, Body: guard.BodyOther, Handler: withSecurityHeaders(p.serve)},
	)
}

// A result is the response to a validation file. Lines count from 1.
type result struct {
	IsSchemaValid bool        `json:"isSchemaValid"` // otherwise nothing else was checked, and nothing was loaded
	Errors        []lineError `json:"mistakes"`
	Passed        []int       `json:"held"` // lines of assertions and expected subjects
}

type lineError struct {
	Line   int    `json:"line"`
	Column int    `json:"column"` // 0 = unknown
	Text   string `json:"text"`
	Reason string `json:"reason"` // of a failed assertion

	Question *question `json:"question,omitempty"` // of a failed assertion
}

// A question has the parameters of the page Ask.
type question struct {
	Subject    string `json:"subject"`
	Permission string `json:"permission"`
	Object     string `json:"object"`
	Context    string `json:"context"`
}

func (p *Playground) serve(w http.ResponseWriter, r *http.Request) {
	o, err := p.load(r.Context(), guard.Body(r.Context()))
	if err != nil {
		guard.WriteError(w, asDomainError(err))
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(o) // fails only if the client is gone
}

func asDomainError(err error) *authz.Error {
	if e := (*authz.Error)(nil); errors.As(err, &e) {
		return e
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return &authz.Error{Reason: apierr.DeadlineExceeded, Message: fmt.Sprintf("the assertions take more than %s", maxPlayTime), Fix: "remove some of them"}
	}
	return &authz.Error{Reason: apierr.Internal, Message: err.Error(), Err: err} // the caller owns the server
}

// load checks a validation file and, if its schema is valid, replaces the default tenant.
func (p *Playground) load(ctx context.Context, text []byte) (*result, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, maxPlayTime)
	defer cancel()
	f, err := validationfile.ParseText(text)
	if invalid := (*validationfile.Error)(nil); errors.As(err, &invalid) {
		return resultOf(&validationfile.Result{Errors: validationfile.Errors{invalid}}), nil
	}
	if err != nil {
		return nil, err
	}
	if len(f.Tuples) > maxTuples {
		invalid := &validationfile.Error{Line: f.Tuples[maxTuples].Line, Text: fmt.Sprintf("the playground takes at most %d tuples", maxTuples)}
		return resultOf(&validationfile.Result{Errors: validationfile.Errors{invalid}}), nil
	}
	r, err := f.Validate(ctx)
	if err != nil {
		return nil, err
	}
	if r.IsSchemaValid {
		if err := p.replace(ctx, f.Schema.Text, r); err != nil {
			return nil, fmt.Errorf("load the file: %w", err)
		}
	}
	return resultOf(r, f.Assertions...), nil
}

// replace deletes the default tenant and creates it again, because a tenant keeps the history of
// its data for an hour.
func (p *Playground) replace(ctx context.Context, schema string, r *validationfile.Result) error {
	ctx = context.WithoutCancel(ctx) // a client that is gone must not leave an empty tenant
	by := guard.AuditCaller(ctx)
	err := p.service.DeleteTenant(ctx, by, authz.DefaultTenant)
	if e := (*authz.Error)(nil); err != nil && (!errors.As(err, &e) || e.Code() != apierr.CodeNotFound) {
		return err
	}
	if _, err := p.service.CreateTenant(ctx, by, authz.DefaultTenant); err != nil {
		return err
	}
	_, err = p.service.LoadTenant(ctx, by, authz.DefaultTenant, schema, r.Tuples)
	return err
}

func resultOf(r *validationfile.Result, assertions ...validationfile.Assertion) *result {
	questions := questionsOf(assertions)
	o := &result{IsSchemaValid: r.IsSchemaValid, Passed: append([]int{}, r.Passed...), Errors: []lineError{}}
	for _, m := range r.Errors {
		o.Errors = append(o.Errors, lineError{m.Line, m.Column, m.Text, m.Reason, questions[m.Line]})
	}
	return o
}

// questionsOf returns the questions of valid assertions by their lines. A line with several has none.
func questionsOf(assertions []validationfile.Assertion) map[int]*question {
	questions := map[int]*question{}
	for _, a := range assertions {
		_, isShared := questions[a.Line]
		questions[a.Line] = nil
		if q, _, err := a.Question(); err == nil && !isShared {
			_, caveatContext, _ := strings.Cut(a.Text, " with ")
			questions[a.Line] = &question{q.Subject.String(), q.Relation, q.Object.String(), caveatContext}
		}
	}
	return questions
}
