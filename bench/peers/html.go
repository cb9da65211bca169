package main

import (
	"cmp"
	"html/template"
	"io"

	"github.com/pemba-authz/pemba/bench/chart"
)

// A page holds the data for the template of the HTML report. Drawing is inserted without escaping, so
// it must contain only SVG that this program has generated.
type page struct {
	*report
	Names   []string
	Tables  []table
	Drawing []template.HTML
}

type table struct {
	Title string
	Rows  [][]string // a name, then one cell per system
}

var pageTemplate = template.Must(template.New("report").Funcs(template.FuncMap{"count": formatCount}).Parse(`<!DOCTYPE html>
<html lang="en"><head><meta charset="utf-8"><title>pemba beside its peers</title><style>
body{font:15px/1.45 system-ui,sans-serif;max-width:1180px;margin:2em auto;padding:0 1em;color:#222}
table{border-collapse:collapse;margin:.4em 0 1.4em}td,th{padding:.15em .9em;text-align:right;border-bottom:1px solid #ddd}
td:first-child,th:first-child{text-align:left}.charts{display:grid;grid-template-columns:repeat(auto-fit,minmax(480px,1fr));gap:1em}
svg{width:100%;height:auto}
</style></head><body>
<h1>pemba beside its peers{{with .Note}}: {{.}}{{end}}</h1>
<p>{{.Time.Format "2006-01-02 15:04 MST"}}, commit {{.Commit}}, {{.Machine.CPUs}} processors ({{.Machine.CPU}}), {{.Machine.MemoryMB}} MB, {{.Machine.Go}}.
Workload {{.Population.Workload}}, {{.Population.Tuples}} tuples, seed {{.Population.Seed}}.
{{.Rounds}} rounds of {{.Seconds}} s, systems in turn; consistency {{.Consistency}}, {{.Connections}} connections.
{{.Agreed}} questions and lists were answered alike by all that took part.
{{range $name, $s := .Systems}}{{$name}}: {{$s}}. {{end}}
Empty columns: did not take part, or not measured. Nothing is estimated.</p>
{{range .Tables}}<h3>{{.Title}}</h3><table><tr><th></th>{{range $.Names}}<th>{{.}}</th>{{end}}</tr>
{{range .Rows}}<tr>{{range .}}<td>{{.}}</td>{{end}}</tr>{{end}}</table>{{end}}
<div class="charts">{{range .Drawing}}<div>{{.}}</div>{{end}}</div>
</body></html>
`))

// html writes the report as a single self-contained file.
func (r *report) html(out io.Writer) error {
	p := page{report: r, Names: systemNames}
	p.Tables = []table{{"import", [][]string{append([]string{"tuples/s"}, r.imported()...)}}}
	for i := range r.Rows {
		p.Tables = append(p.Tables, r.Rows[i].table(r.Rows[i].point.String()))
		p.draw(latencies(&r.Rows[i]))
	}
	return pageTemplate.Execute(out, p)
}

func (p *page) draw(c chart.Chart) {
	if svg := c.SVG(); svg != "" {
		p.Drawing = append(p.Drawing, template.HTML(svg)) // package chart escapes all text
	}
}

func (r *row) table(title string) table {
	t := table{Title: title}
	r.eachLine(func(name string, cells []string) { t.Rows = append(t.Rows, append([]string{name}, cells...)) })
	return t
}

// latencies draws the latency distributions.
func latencies(r *row) chart.Chart {
	c := chart.Chart{Title: "latency: " + r.point.String(), X: chart.Percentiles(), Y: chart.Axis{Label: "µs"}}
	for _, name := range systemNames {
		// Add a line even for a system without results, so that each system keeps its color.
		f := cmp.Or(r.Systems[name], &figures{})
		l := chart.Line{Name: name}
		for _, q := range f.Distribution {
			l.Points = append(l.Points, [2]float64{q.Share, max(q.Time, 1)})
		}
		c.Lines = append(c.Lines, l)
	}
	return c
}
