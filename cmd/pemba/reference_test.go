//go:build unix

package main

import (
	"cmp"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/testing/harness"
)

var writeDocs = flag.Bool("write-docs", false, "rewrite the pages in docs/reference")

// TestReference_IsUpToDate generates the pages in docs/reference. "make docs" writes them.
func TestReference_IsUpToDate(t *testing.T) {
	native, iam := parseProtos(t, "pemba/v1"), parseProtos(t, "pemba/iam/v1")
	for _, page := range []struct{ file, title, source, body string }{
		{"api.md", "API: pemba.v1", "[`proto/pemba/v1`](../../proto/pemba/v1)", apiReference(t, "pemba.v1", native)},
		{"api-iam.md", "API: pemba.iam.v1", "[`proto/pemba/iam/v1`](../../proto/pemba/iam/v1)", apiReference(t, "pemba.iam.v1", iam)},
		{"commands.md", "Commands", "the help of the commands", commandReference(newRoot(&cli.Env{IO: &cli.IO{}}))},
		{"settings.md", "Settings", "the flags of `pemba serve`", settingReference(t)},
		{"metrics.md", "Metrics", "[`server/metrics.go`](../../server/metrics.go) and `server/telemetry.go`", metricReference(t)},
	} {
		name := "../../docs/reference/" + page.file
		want := fmt.Sprintf("# %s\n\n*`make docs` generates this page from %s. Do not edit it.*\n\n%s\n", page.title, page.source, strings.TrimSpace(page.body))
		if *writeDocs {
			if err := os.WriteFile(name, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got, _ := os.ReadFile(name); string(got) != want {
			t.Errorf("docs/reference/%s is out of date: run 'make docs'", page.file)
		}
	}
}

// markdown escapes plain text.
var markdown = strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`, "$", `\$`).Replace

// tableCell returns plain text as one line of Markdown.
func tableCell(text string) string { return markdown(strings.Join(strings.Fields(text), " ")) }

// commandReference returns the help of cmd and of the commands below it.
func commandReference(cmd *cobra.Command) string {
	usage, settings := cmd.UsageString(), ""
	// These two flags identify the commands that have all flags of a node.
	if cmd.Flags().Lookup("history-retention") != nil && cmd.Flags().Lookup("config") != nil {
		usage, settings = "Usage:\n  "+cmd.UseLine(), "Its flags are the [settings](settings.md) of a node.\n\n"
		if cmd.HasExample() {
			usage += "\n\nExamples:\n" + cmd.Example
		}
	}
	level := strings.Repeat("#", max(2, len(strings.Fields(cmd.CommandPath()))))
	text := fmt.Sprintf("%s %s\n\n```text\n%s\n\n%s\n```\n\n%s", level, cmd.CommandPath(), cmp.Or(cmd.Long, cmd.Short), strings.TrimSpace(usage), settings)
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() && cmd.Name() != "completion" {
			text += commandReference(sub)
		}
	}
	return text
}

// settingReference lists the flags of "pemba serve" in the groups of its help.
func settingReference(t *testing.T) string {
	serve, _, err := newRoot(&cli.Env{IO: &cli.IO{}}).Find([]string{"serve"})
	if err != nil {
		t.Fatal(err)
	}
	// tables maps the position of each group to its table.
	tables := map[int]string{}
	serve.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Name == "config" {
			return
		}
		group := f.Annotations["pemba-group"]
		if group == nil {
			t.Fatalf("--%s is in no group", f.Name)
		}
		position, _ := strconv.Atoi(group[1])
		if tables[position] == "" {
			tables[position] = "\n## " + group[0] + "\n\n| flag | variable | key in the file | default | meaning |\n|---|---|---|---|---|\n"
		}
		value, usage := pflag.UnquoteUsage(f)
		variable, byDefault := cli.EnvName(f.Name), ""
		// The default "0" marks an empty list.
		if _, isList := cli.ListOf(f); f.DefValue != "" && !(isList && f.DefValue == "0") {
			byDefault = "`" + f.DefValue + "`"
		}
		tables[position] += fmt.Sprintf("| `--%s` | `%s` | `%s` | %s | %s |\n", strings.TrimSpace(f.Name+" "+markdown(value)), variable, f.Name,
			byDefault, tableCell(strings.TrimSuffix(usage, " [$"+variable+"]")))
	})
	text := "Flags override variables, and variables override the YAML file that `--config` or `PEMBA_CONFIG` names.\n" +
		"[Configuration](../operations/configuration.md) has the rules and an example.\n"
	for _, position := range slices.Sorted(maps.Keys(tables)) {
		text += tables[position]
	}
	return text
}

// stringValues maps the names in a Go file to the strings of their latest declaration.
type stringValues map[string][]string

// evaluate returns one string for each expression, or for each element of a composite literal. The string is empty
// if the value is not a constant.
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

// metricReference returns the page of metrics. It reads the source code, because a running node serves only
// the metrics that its configuration and its traffic produce.
func metricReference(t *testing.T) string {
	rows, values := map[string]string{}, stringValues{}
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
					// Blank out the values of the metric and of its labels.
					for i := 2; i < len(args); i += 2 {
						args[i] = ""
					}
					add(strings.Replace(fun.Sel.Name, "timeCounter", "counter", 1), args)
				case "NewDesc", "NewHistogram":
					add("histogram", args)
				}
			}
		}
		return true
	}
	for _, name := range []string{"../../server/metrics.go", "../../server/telemetry.go"} {
		source := harness.ReadFile(t, name)
		file, err := parser.ParseFile(token.NewFileSet(), name, source, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, visit)
		for _, m := range regexp.MustCompile(`"(pemba_\w+)"`).FindAllStringSubmatch(source, -1) {
			if rows[m[1]] == "" {
				t.Errorf("%s declares %s in a way that metricReference does not know", name, m[1])
			}
		}
	}
	text := "A node serves these metrics at `/metrics` of its admin port, with Prometheus's usual `go_*` and `process_*`. Those of TLS, keys, backups\n" +
		"and the IAM appear only if it uses them, and so do those of Raft and its disk, and of a database.\n" +
		"[Monitoring](../operations/monitoring.md) says which values are normal.\n" +
		"The followers of a sync have [metrics of their own](../guides/sync.md#metrics).\n\n" +
		"| metric | type | labels | meaning |\n|---|---|---|---|\n"
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		text += rows[name]
	}
	return text
}
