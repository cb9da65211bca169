package benchcmd

import (
	"embed"
	"html/template"
	"strings"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// templates holds the pages of a measurement and of a trial, and the parts that they share.
//
//go:embed page.html trial.html parts.html
var templates embed.FS

// writePage writes the report of a measurement as a page.
func writePage(file string, report *bench.Report) error {
	return renderPage(file, "page.html", struct {
		*bench.Report
		Baseline string
		Figures  []figure
		Tables   []table
	}{report, baselineSummary(report), figures(report), tables(report)})
}

// renderPage writes the template with the given name as a self-contained HTML page.
func renderPage(file, name string, data any) error {
	layout, err := template.ParseFS(templates, name, "parts.html")
	if err != nil {
		return err
	}
	var page strings.Builder
	if err := layout.Execute(&page, data); err != nil {
		return err
	}
	// The template lets direction characters through, with which one ID could look like another.
	return cli.ReplaceFile(file, cli.Escape(page.String(), "\n\t"))
}
