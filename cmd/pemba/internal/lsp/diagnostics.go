package lsp

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"go.lsp.dev/protocol"
	"go.lsp.dev/uri"

	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/schema"
)

// A finding is a diagnostic. Unlike protocol.Diagnostic, it is comparable with ==.
type finding struct {
	at       protocol.Location
	severity protocol.DiagnosticSeverity
	message  string
	// cause is the location of the underlying error, if that error is in another file. Otherwise it is zero.
	cause protocol.Location
}

// warningText splits a warning in the CLI's format into its message and its name. It drops the "warning:"
// prefix, because LSP reports the severity separately.
var warningText = regexp.MustCompile(`(?s)^warning: (.*) \(([a-z-]+)\)$`)

func (f finding) diagnostic() protocol.Diagnostic {
	d := protocol.Diagnostic{Range: f.at.Range, Severity: f.severity, Source: protocol.NewOptional("pemba"), Message: protocol.String(f.message)}
	if m := warningText.FindStringSubmatch(f.message); m != nil {
		d.Message = protocol.String(m[1])
		d.Code = protocol.String(m[2])
	}
	if f.cause.URI != "" {
		d.RelatedInformation = []protocol.DiagnosticRelatedInformation{{Location: f.cause, Message: "the error is here"}}
	}
	return d
}

// check returns the errors and warnings of a schema.
func (w *workspace) check(p *project) []finding {
	if p.isChecked {
		return p.findings
	}
	p.isChecked = true
	root := p.root.parts().source
	warnings, errs := w.options().CheckSchema(p.root.name, root.content, root.firstLine)
	for _, e := range warnings {
		_, at := p.locate(e)
		p.findings = append(p.findings, finding{at: at, severity: protocol.DiagnosticSeverityWarning, message: e.Text})
	}
	isReported := map[span]bool{}
	for _, e := range append(errs, p.hiddenSyntaxErrors(errs)...) {
		p.blameIncompleteMember(e)
		m, at := p.locate(e)
		p.findings = append(p.findings, finding{at: at, severity: protocol.DiagnosticSeverityError, message: e.Text})
		if m.file != p.root && !isReported[m.via] {
			isReported[m.via] = true
			p.findings = append(p.findings, finding{at: p.root.location(m.via), severity: protocol.DiagnosticSeverityError, message: describeWithPosition(e), cause: at})
		}
	}
	return p.findings
}

// memberBoundaries are the tokens that can follow a complete relation or permission.
var memberBoundaries = []string{"relation", "permission", "...", "}"}

// blameIncompleteMember moves the error for an unfinished relation or permission to the line being typed. The
// parser reports such an error at the next token, which is on a later line. Other errors are left unchanged.
func (p *project) blameIncompleteMember(e *validationfile.Error) {
	if e.Expected == "" || !slices.Contains(memberBoundaries, e.Found) {
		return
	}
	m, _ := p.locate(e)
	s := m.file.parts().source
	next := schema.Pos{Line: e.Line - s.firstLine + 1, Column: e.Column}
	before := schema.ParseDraft(s.content[:s.at(next)])
	if len(before) == 0 {
		return
	}
	// Detect a declaration that is still open. Without a closing brace, it ends at the same position as its
	// last member.
	last := before[len(before)-1]
	if n := len(last.Body); n > 0 && last.Body[n-1].End == last.End && last.End.Line < next.Line {
		e.Line, e.Column = last.End.Line+s.firstLine-1, last.End.Column-1
		e.Text = "unexpected end of the line: expected " + e.Expected
	}
}

// hiddenSyntaxErrors returns additional syntax errors from imported files that are open in the editor. The
// schema checker, which produced errs, can miss them because it stops at the first file that it cannot read
// or parse.
func (p *project) hiddenSyntaxErrors(errs validationfile.Errors) (hidden validationfile.Errors) {
	for _, m := range p.members[1:] {
		if _, isOpen := m.file.version.Get(); !isOpen || len(errs) == 0 || errs[0].Name == m.name {
			continue
		}
		s := validationfile.NewSchema(m.name, m.file.parts().source.content, 1)
		if _, err := schema.Parse(s.Text); err != nil {
			hidden = append(hidden, s.Errors(err)...)
		}
	}
	return hidden
}

// locate returns the file and the location of a schema error. If the error is in none of the project's files,
// it returns the first line of the root file.
func (p *project) locate(e *validationfile.Error) (member, protocol.Location) {
	for _, m := range p.members {
		if s := m.file.parts().source; s != nil && m.name == e.Name {
			return m, m.file.location(s.errorSpan(schema.Pos{Line: e.Line - s.firstLine + 1, Column: e.Column}))
		}
	}
	return p.members[0], p.root.location(p.root.trimmedLine(0))
}

// describeWithPosition formats e with its file name and line, for a diagnostic that is shown in another file.
func describeWithPosition(e *validationfile.Error) string {
	return fmt.Sprintf("%s:%d: %s", filepath.Base(e.Name), e.Line, e.Text)
}

// A report is the set of diagnostics for one version of a file.
type report struct {
	version  protocol.Optional[int32]
	findings []finding
}

// reports returns the current diagnostics by file. The map has an entry for each open schema and validation
// file, and for each closed file with findings.
func (s *server) reports() map[uri.URI]report {
	var all []finding
	for _, p := range s.workspace.schemas() {
		all = append(all, s.workspace.check(p)...)
	}

	reports := map[uri.URI]report{}
	for _, f := range s.workspace.files() {
		if _, isOpen := f.version.Get(); isOpen && f.isSupported() {
			reports[f.uri] = report{version: f.version}
		}
		if p := f.parts(); p.yamlError != nil {
			at := f.location(p.yamlLines.trimmedLine(p.yamlError.Line - 1))
			all = append(all, finding{at: at, severity: protocol.DiagnosticSeverityError, message: p.yamlError.Text})
		}
		if r := s.results[f.uri]; r != nil && f.isValidationFile() {
			all = append(all, r.findingsIn(f)...)
		}
	}

	// Remove duplicates. They occur when several schemas import the same file.
	isSeen := map[finding]bool{}
	for _, f := range all {
		if !isSeen[f] {
			isSeen[f] = true
			r := reports[f.at.URI]
			r.findings = append(r.findings, f)
			reports[f.at.URI] = r
		}
	}
	return reports
}

// publish sends the editor all diagnostics that have changed since the last call.
func (s *server) publish() {
	reports := s.reports()
	for u, r := range reports {
		if old, ok := s.published[u]; !ok || old.version != r.version || !slices.Equal(old.findings, r.findings) {
			s.sendReport(u, r)
		}
	}
	for u := range s.published {
		if _, ok := reports[u]; !ok {
			s.sendReport(u, report{})
		}
	}
	s.published = reports
}

func (s *server) sendReport(u uri.URI, r report) {
	diagnostics := make([]protocol.Diagnostic, len(r.findings))
	for i, f := range r.findings {
		diagnostics[i] = f.diagnostic()
	}
	s.conn.notify(protocol.MethodTextDocumentPublishDiagnostics, &protocol.PublishDiagnosticsParams{URI: u, Version: r.version, Diagnostics: diagnostics})
}
