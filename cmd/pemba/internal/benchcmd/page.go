package benchcmd

import (
	_ "embed"
	"html/template"
	"strings"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

//go:embed page.html
var pageTemplate string

// writePage writes the report as a self-contained HTML page.
func writePage(file string, report *bench.Report) error {
	layout, err := template.New("page").Parse(pageTemplate)
	if err != nil {
		return err
	}
	var page strings.Builder
	err = layout.Execute(&page, struct {
		*bench.Report
		Baseline string
		Figures  []figure
		Tables   []table
	}{report, baselineSummary(report), figures(report), tables(report)})
	if err != nil {
		return err
	}
	return cli.ReplaceFile(file, page.String())
}
