package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	// maxFileBytes limits the size of a validation file. It is large enough for the largest schema plus
	// tuples.
	maxFileBytes = 4 << 20
	// maxTuples limits the number of tuples in a validation file, so that they fit in one write.
	maxTuples = 10_000
	// maxPlayTime limits the time for checking a validation file.
	maxPlayTime = 10 * time.Second

	playPath     = Path + "play"
	playFilesURL = Path + "files.json"
)

// playRule is the access rule for submitting a file. It needs all the scopes that are required to
// replace a tenant.
var playRule = guard.Rule{Kind: guard.KindWrite, Scopes: authz.ScopeTenant | authz.ScopeSchema | authz.ScopeWrite, MaxRequestBytes: maxFileBytes}

// A File is a named example that the playground offers. It is usually a validation file, which holds a
// schema, tuples and assertions about them. Any other supported file that contains a schema works too.
type File struct {
	Name string
	Text []byte

	// AllowExternalFiles lets Text refer to files outside the directory of Name.
	AllowExternalFiles bool
}

// A Playground is a console page on which users edit a validation file and see the results immediately.
// Whenever the edited file has a valid schema, its schema and tuples replace the default tenant. The other
// pages of the console therefore show the same data.
type Playground struct {
	// files is the JSON list of examples. It is served in place of the bundle's empty files.json.
	files   []byte
	service *authz.Service
	// loading is a semaphore of capacity 1, which is held while a file is checked and loaded.
	loading chan struct{}
}

// NewPlayground returns a playground that offers the given files as examples and opens the first one. It
// returns an error if a file is malformed.
func NewPlayground(files ...File) (*Playground, error) {
	sections := make([]*validationfile.Sections, len(files))
	for i, f := range files {
		var err error
		sections[i], err = validationfile.Cut(f.Name, f.Text, validationfile.Options{AllowExternalFiles: f.AllowExternalFiles})
		if err != nil {
			return nil, err
		}
	}
	text, err := json.Marshal(sections)
	if err != nil {
		return nil, fmt.Errorf("encode the files: %w", err)
	}
	return &Playground{files: text, loading: make(chan struct{}, 1)}, nil
}

// Register adds the playground's routes to a server that also serves the console. Users of the playground can
// then replace the service's default tenant.
func (p *Playground) Register(server *guard.Server, service *authz.Service) {
	p.service = service
	server.Handle(
		guard.Handler{
			Pattern: "GET " + playFilesURL,
			Rule:    guard.PublicRoute,
			Handler: withSecurityHeaders(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				_, _ = w.Write(p.files) // fails only if the client is gone
			}),
		},
		guard.Handler{Pattern: "POST " + playPath, Rule: playRule, Body: guard.BodyOther, Handler: withSecurityHeaders(p.serve)},
	)
}

// A result is the JSON response to a submitted validation file. Line numbers start at 1.
type result struct {
	// IsSchemaValid is false if the schema has errors. Then nothing else was checked or loaded.
	IsSchemaValid bool        `json:"isSchemaValid"`
	Errors        []lineError `json:"mistakes"`
	// Passed lists the line numbers of the assertions and expected subject lists that passed.
	Passed []int `json:"held"`
	// Proved lists the invariants that were proved. All other invariants are reported in Errors.
	Proved []provedInvariant `json:"proved,omitempty"`
}

type provedInvariant struct {
	Line int `json:"line"`
	// Text contains the invariant and the result of its proof.
	Text string `json:"text"`
	// ExcludesCycles is set if the proof covers only data without cycles.
	ExcludesCycles bool `json:"excludesCycles,omitempty"`
}

// A lineError is an error on one line of a validation file.
type lineError struct {
	Line   int    `json:"line"`
	Column int    `json:"column"` // 0 if unknown
	Text   string `json:"text"`

	// Reason and Query are set for a failed assertion. Reason explains the actual decision, and Query is the
	// check that the assertion makes.
	Reason string `json:"reason"`
	Query  *query `json:"question,omitempty"`

	// IsInvariant is set if an invariant begins on the line. Counterexample is set if it is violated.
	IsInvariant    bool            `json:"isInvariant,omitempty"`
	Counterexample *counterexample `json:"counterexample,omitempty"`
}

// A counterexample shows how an invariant can be violated. It consists of tuples to add to the file and a
// check that then demonstrates the violation.
type counterexample struct {
	Tuples []string `json:"tuples"`
	Query  query    `json:"question"`
}

// A query describes a check, so that the playground can link to it on the console's Check page.
type query struct {
	Subject    string `json:"subject"`
	Permission string `json:"permission"`
	Object     string `json:"object"`
	Context    string `json:"context"`
}

func (p *Playground) serve(w http.ResponseWriter, r *http.Request) {
	response, err := p.load(r.Context(), guard.Body(r.Context()))
	if err != nil {
		guard.WriteError(w, asDomainError(err))
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(response) // fails only if the client is gone
}

// asDomainError converts an error from Playground.load to the error that is sent to the client.
func asDomainError(err error) *authz.Error {
	if e := (*authz.Error)(nil); errors.As(err, &e) {
		return e
	}
	if errors.Is(err, context.DeadlineExceeded) {
		message := fmt.Sprintf("the assertions and invariants take more than %s", maxPlayTime)
		return &authz.Error{Reason: apierr.DeadlineExceeded, Message: message, Fix: "remove some of them"}
	}
	if e := authz.WorkError(err); e.Reason != apierr.Internal {
		return e
	}
	// It is safe to reveal the text of an internal error, because playground users run their own server.
	return &authz.Error{Reason: apierr.Internal, Message: err.Error(), Err: err}
}

// load checks a validation file and, if its schema is valid, replaces the default tenant.
func (p *Playground) load(ctx context.Context, text []byte) (*result, error) {
	if err := p.lock(ctx); err != nil {
		return nil, err
	}
	defer func() { <-p.loading }()
	ctx, cancel := context.WithTimeout(ctx, maxPlayTime)
	defer cancel()
	f, err := validationfile.ParseText(text)
	if invalid := (*validationfile.Error)(nil); errors.As(err, &invalid) {
		return errorResult(invalid), nil
	}
	if err != nil {
		return nil, err
	}
	if len(f.Tuples) > maxTuples {
		invalid := &validationfile.Error{Line: f.Tuples[maxTuples].Line, Text: fmt.Sprintf("the playground takes at most %d tuples", maxTuples)}
		return errorResult(invalid), nil
	}
	r, err := f.ValidateScheduled(ctx, work.Of(ctx))
	if err != nil {
		return nil, err
	}
	if r.IsSchemaValid {
		if err := p.replace(ctx, f.Schema.Text, r); err != nil {
			return nil, fmt.Errorf("load the file: %w", err)
		}
	}
	return resultOf(f, r), nil
}

// lock waits until no other file is being loaded.
func (p *Playground) lock(ctx context.Context) error {
	defer work.Suspend(ctx).Resume(ctx)
	select {
	case p.loading <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// replace loads the given schema and r's tuples into the default tenant. It deletes and recreates the tenant
// first, because otherwise the tenant's history would keep earlier versions in memory.
func (p *Playground) replace(ctx context.Context, schema string, r *validationfile.Result) error {
	// A client that disconnects halfway must not leave the tenant empty.
	ctx = context.WithoutCancel(ctx)
	caller := guard.CallerOf(ctx)
	err := p.service.DeleteTenant(ctx, caller, authz.DefaultTenant)
	e, isDomainError := errors.AsType[*authz.Error](err)
	isNotFound := isDomainError && e.Code() == apierr.CodeNotFound
	if err != nil && !isNotFound {
		return err
	}
	if _, err := p.service.CreateTenant(ctx, caller, authz.DefaultTenant); err != nil {
		return err
	}
	tenant, err := p.service.Tenant(ctx, authz.DefaultTenant)
	if err != nil {
		return err
	}
	// Do not store the file's constraints, because they could reject the schema. The other console pages must
	// be able to show the schema regardless.
	_, err = tenant.Load(ctx, caller, schema, authz.Constraints{}, r.Tuples)
	return err
}

// errorResult returns the response for a file that could not be checked because of err.
func errorResult(err *validationfile.Error) *result {
	return resultOf(&validationfile.File{}, &validationfile.Result{Errors: validationfile.Errors{err}})
}

func resultOf(f *validationfile.File, r *validationfile.Result) *result {
	queries := queriesOf(f.Assertions)
	isInvariant := map[int]bool{}
	for _, invariant := range f.Invariants {
		isInvariant[invariant.Line] = true
	}
	response := &result{IsSchemaValid: r.IsSchemaValid, Passed: append([]int{}, r.Passed...), Errors: []lineError{}}
	for _, m := range r.Errors {
		e := lineError{Line: m.Line, Column: m.Column, Text: m.Text, Reason: m.Reason, Query: queries[m.Line], IsInvariant: isInvariant[m.Line]}
		if c := m.Counterexample; c != nil {
			e.Counterexample = &counterexample{Tuples: c.Lines, Query: query{Subject: c.Subject.String(), Permission: c.Permission, Object: c.Object.String()}}
		}
		response.Errors = append(response.Errors, e)
	}
	for _, proof := range r.Proofs {
		if !proof.Fails() {
			proved := provedInvariant{Line: proof.Invariant.Line, Text: proof.String(), ExcludesCycles: proof.ExcludesCycles()}
			response.Proved = append(response.Proved, proved)
		}
	}
	return response
}

// queriesOf maps the line number of each assertion to its check. The entry is nil if the assertion
// is invalid or shares its line with another assertion.
func queriesOf(assertions []validationfile.Assertion) map[int]*query {
	queries := map[int]*query{}
	for _, a := range assertions {
		_, isShared := queries[a.Line]
		queries[a.Line] = nil
		if q, _, err := a.Query(); err == nil && !isShared {
			_, caveatContext, _ := strings.Cut(a.Text, " with ")
			queries[a.Line] = &query{Subject: q.Subject.String(), Permission: q.Relation, Object: q.Object.String(), Context: caveatContext}
		}
	}
	return queries
}
