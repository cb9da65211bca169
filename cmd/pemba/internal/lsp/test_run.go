package lsp

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"go.lsp.dev/jsonrpc2"
	"go.lsp.dev/protocol"

	"github.com/pemba-authz/pemba/graph/validationfile"
)

// A testRun checks one version of a validation file in the background, as "pemba validate" does.
type testRun struct {
	project *project
	cancel  context.CancelFunc
	// token identifies the run's progress indicator, and is also the ID of the request that creates the
	// indicator. isShown is set once the indicator is displayed.
	token   string
	isShown bool
	// failures is owned by the test goroutine until the run is sent on the server's finished channel.
	failures []failure
}

// A failure is a finding that is located by line number only. Lines count from 1 and follow YAML's line break
// rules.
type failure struct {
	finding
	line int
}

// startTests starts a test run for the validation file p.root, and cancels the file's previous run. p must
// include all files that the validation file links to.
func (s *server) startTests(p *project) {
	s.stopTests(s.running[p.root.uri])
	ctx, cancel := context.WithCancel(s.ctx)
	s.runCount++
	r := &testRun{project: p, cancel: cancel, token: fmt.Sprint("pemba-tests-", s.runCount)}
	s.running[p.root.uri] = r
	if s.hasProgress {
		s.conn.request(r.token, protocol.MethodWindowWorkDoneProgressCreate, &protocol.WorkDoneProgressCreateParams{Token: protocol.String(r.token)})
	}
	options := s.workspace.options()
	s.workers.Go(func() {
		err := s.catchPanic(func() error { return r.validate(ctx, options, s.slots) })
		if err != nil {
			r.add(protocol.DiagnosticSeverityError, &validationfile.Error{Name: p.root.name, Line: 1, Text: "the tests could not run: " + err.Error()})
		}
		select {
		case s.finished <- r:
		case <-ctx.Done():
		}
	})
}

// slots is a semaphore that limits the number of concurrent test runs, so that a CPU stays free to handle
// edits. Each active run holds one slot.
type slots chan struct{}

// Pause yields the slot to a waiting run, so that a long proof does not delay the tests of other files.
func (s slots) Pause(ctx context.Context) error {
	<-s
	s <- struct{}{}
	return ctx.Err()
}

// Acquire implements graph.Scheduler. It does not wait, because the run already holds a slot.
func (s slots) Acquire(ctx context.Context) error { return ctx.Err() }

// validate runs the tests and fills in r.failures. It omits YAML syntax errors and errors in an inline
// schema, because the server already reports them as the user types.
func (r *testRun) validate(ctx context.Context, options validationfile.Options, turn slots) error {
	turn <- struct{}{}
	defer func() { <-turn }()

	root := r.project.root
	if root.parts().yamlError != nil || ctx.Err() != nil {
		return ctx.Err()
	}

	isInline := root.parts().source != nil
	f, err := options.Parse(root.name, []byte(root.content))
	if invalid, ok := errors.AsType[*validationfile.Error](err); ok {
		// Skip errors in an inline schema, which are reported elsewhere. They can be recognized because other
		// errors have no column.
		if !isInline || (invalid.Name == root.name && invalid.Column == 0) {
			r.add(protocol.DiagnosticSeverityError, invalid)
		}
		return nil
	}
	if err != nil {
		return err
	}

	result, err := f.ValidateScheduled(ctx, turn)
	switch {
	case err != nil:
		return err
	case result.IsSchemaValid:
		r.add(protocol.DiagnosticSeverityError, result.Errors...)
		r.add(protocol.DiagnosticSeverityWarning, result.Warnings...)
	case !isInline:
		r.add(protocol.DiagnosticSeverityError, result.Errors[0])
	}
	return nil
}

// A run reports at most maxFailures errors and maxFailures warnings. The limit matters because all of them
// are resent to the editor after each keystroke.
const maxFailures = 200

func (r *testRun) add(severity protocol.DiagnosticSeverity, errs ...*validationfile.Error) {
	root := r.project.root
	for i, e := range errs[:min(len(errs), maxFailures+1)] {
		f := failure{finding{severity: severity, message: strings.TrimSpace(e.Text + "\n" + e.Reason)}, e.Line}
		if l := root.parts().schemaFile; l != nil && e.Name != root.name {
			f.line = int(root.parts().yamlLines.position(l.start).Line) + 1
			f.message = "the tests did not run, because the schema is invalid: " + describeWithPosition(e)
			_, f.cause = r.project.locate(e)
		}
		if i == maxFailures {
			f.message = fmt.Sprintf(`%d more from here on; "pemba validate" prints all of them`, len(errs)-i)
		}
		r.failures = append(r.failures, f)
	}
}

// findingsIn locates the run's failures in the current version of the file, which may have been edited since
// the run. Lines are matched by their text, so a failure moves with its line and disappears if that line is
// edited.
func (r *testRun) findingsIn(current *file) (findings []finding) {
	if len(r.failures) == 0 {
		return nil
	}
	before, after := r.project.root.parts().yamlLines, current.parts().yamlLines
	oldLines, newLines := r.equalLines(before), r.equalLines(after)
	for _, f := range r.failures {
		line := before.trimmedLine(f.line - 1)
		if old, moved := oldLines[before.slice(line)], newLines[before.slice(line)]; len(old) == len(moved) {
			f.at = current.location(moved[slices.Index(old, line)])
			findings = append(findings, f.finding)
		}
	}
	return findings
}

// equalLines searches t for the lines that had failures. It maps the text of each such line to all of its
// occurrences in t.
func (r *testRun) equalLines(t *text) map[string][]span {
	tested := r.project.root.parts().yamlLines
	lines := map[string][]span{}
	for _, f := range r.failures {
		lines[tested.slice(tested.trimmedLine(f.line-1))] = nil
	}
	for i := range t.lines {
		line := t.trimmedLine(i)
		if others, ok := lines[t.slice(line)]; ok {
			lines[t.slice(line)] = append(others, line)
		}
	}
	return lines
}

// finishTests publishes the result of a run, unless the run has been canceled.
func (s *server) finishTests(r *testRun) {
	if u := r.project.root.uri; s.running[u] == r {
		s.results[u] = r
		s.publish()
		s.stopTests(r)
	}
}

// stopTests cancels a run and removes its progress indicator. r may be nil.
func (s *server) stopTests(r *testRun) {
	if r == nil {
		return
	}
	r.cancel()
	delete(s.running, r.project.root.uri)
	if r.isShown {
		s.sendProgress(r, &protocol.WorkDoneProgressEnd{Kind: "end"})
	}
}

// showProgress starts a progress indicator once the editor has confirmed its creation. It does nothing if the
// test run has already ended.
func (s *server) showProgress(response *jsonrpc2.Response) {
	for _, r := range s.running {
		if response.ID() == jsonrpc2.NewStringID(r.token) && response.Err() == nil {
			r.isShown = true
			s.sendProgress(r, &protocol.WorkDoneProgressBegin{Kind: "begin", Title: "Validating " + filepath.Base(r.project.root.name), Cancellable: new(true)})
		}
	}
}

func (s *server) sendProgress(r *testRun, value any) {
	s.conn.notify(protocol.MethodProgress, &protocol.ProgressParams{Token: protocol.String(r.token), Value: s.conn.encode(value)})
}

// cancelProgress cancels a test run at the user's request. It adds an informational diagnostic, so that the
// file does not look as if it had passed.
func (s *server) cancelProgress(params *protocol.WorkDoneProgressCancelParams) (any, error) {
	for u, r := range s.running {
		if params.Token == protocol.String(r.token) {
			s.stopTests(r)
			note := finding{severity: protocol.DiagnosticSeverityInformation, message: "the tests were canceled; save the file to run them again"}
			s.results[u] = &testRun{project: r.project, failures: []failure{{note, 1}}}
			s.isStale = true
		}
	}
	return nil, nil
}
