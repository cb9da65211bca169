package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// metricWord matches the name of a metric.
var metricWord = regexp.MustCompile(`\bpemba_[a-z_]+\b`)

// stringValues maps each identifier in a Go file to the string values in its most recent declaration.
type stringValues map[string][]string

// evaluate returns the string value of each expression, or "" if it is not a constant. A composite literal
// yields one string per element.
func (v stringValues) evaluate(exprs ...ast.Expr) (out []string) {
	for _, e := range exprs {
		values := []string{""}
		switch e := e.(type) {
		case *ast.BasicLit:
			values[0], _ = strconv.Unquote(e.Value)
		case *ast.CompositeLit:
			values = v.evaluate(e.Elts...)
		case *ast.KeyValueExpr:
			values = v.evaluate(e.Value)
		case *ast.Ident:
			if v[e.Name] != nil {
				values = v[e.Name]
			}
		}
		out = append(out, values...)
	}
	return out
}

// metricReference generates the reference page for metrics from the source code. Scraping a running node
// would miss the metrics that depend on its configuration or traffic.
func metricReference() string {
	rows := map[string]string{}
	values := stringValues{}

	// args holds the metric's name, its help, and the names of its labels, mixed with empty strings.
	add := func(kind string, args []string) {
		if len(args) >= 2 && metricWord.MatchString(args[0]) {
			labels := strings.Fields(strings.Join(args[2:], " "))
			rows[args[0]] = fmt.Sprintf("| `%s` | %s | %s | %s |\n", args[0], kind, strings.Join(labels, ", "), tableCell(args[1]))
		}
	}

	visit := func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ValueSpec:
			for i, value := range n.Values {
				values[n.Names[i].Name] = values.evaluate(value)
			}
		case *ast.AssignStmt:
			if name, ok := n.Lhs[0].(*ast.Ident); ok && n.Tok == token.DEFINE {
				values[name.Name] = values.evaluate(n.Rhs[0])
			}
		case *ast.CallExpr:
			if fun, ok := n.Fun.(*ast.SelectorExpr); ok {
				switch args := values.evaluate(n.Args...); fun.Sel.Name {
				case "gauge", "counter", "timeCounter":
					// Keep the label names, but blank out the metric's value and the label values.
					for i := 2; i < len(args); i += 2 {
						args[i] = ""
					}
					add(strings.Replace(fun.Sel.Name, "timeCounter", "counter", 1), args)
				case "NewCounterVec":
					add("counter", args)
				case "NewDesc", "NewHistogram":
					add("histogram", args)
				}
			}
		}
		return true
	}

	for _, name := range []string{"server/metrics.go", "server/telemetry.go"} {
		source := readSource(name)
		file, err := parser.ParseFile(token.NewFileSet(), name, source, 0)
		if err != nil {
			log.Fatal(err)
		}
		ast.Inspect(file, visit)
		for _, m := range regexp.MustCompile(`"(pemba_\w+)"`).FindAllStringSubmatch(source, -1) {
			if rows[m[1]] == "" {
				log.Fatalf("%s declares %s in a way that metricReference does not know", name, m[1])
			}
		}
	}

	text := "Each node serves these Prometheus metrics at `/metrics` on its admin port, along with the standard `go_*` and `process_*` metrics.\n" +
		"TLS, key, backup, IAM, Raft, disk, database and edge metrics appear only on nodes that use those features.\n" +
		"See [monitoring](../operate/monitoring.md) for normal values.\n" +
		"[Sync followers](../operate/sync.md#metrics) and [`pemba forward-auth`](../guides/gateway.md#run-it) have their own metrics.\n\n" +
		"| Metric | Type | Labels | Description |\n|---|---|---|---|\n"
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		text += rows[name]
	}
	return text
}
