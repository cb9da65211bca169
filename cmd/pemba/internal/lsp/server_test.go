package lsp

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"go.lsp.dev/jsonrpc2"
	"go.lsp.dev/protocol"

	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestServe_SurvivesBadMessages(t *testing.T) {
	e := startEditor(t, Config{})
	expect := func(body string, want jsonrpc2.Code) {
		t.Helper()
		fmt.Fprintf(e.input, "Content-Length: %d\r\n\r\n%s", len(body), body)
		if got, ok := errors.AsType[*jsonrpc2.Error](e.awaitResponse().Err()); !ok || got.Code != want {
			t.Errorf("%.80s: got the error %v, want the code %d", body, got, want)
		}
	}
	const call = `{"jsonrpc":"2.0","id":1,"method":`
	expect(call+`"shutdown"}`, jsonrpc2.ServerNotInitialized)
	e.initialize()
	expect("{", jsonrpc2.ParseError)
	expect(strings.Repeat("[", 1<<20), jsonrpc2.ParseError)
	expect("{}", jsonrpc2.InvalidRequest)
	expect(call+`"textDocument/rename"}`, jsonrpc2.MethodNotFound)
	expect(call+`"textDocument/hover"}`, jsonrpc2.InvalidParams)
	expect(call+`"textDocument/hover","params":{"position":{"line":-1}}}`, jsonrpc2.InvalidParams)
	e.call("shutdown", nil, new(any))
	expect(call+`"textDocument/hover"}`, jsonrpc2.InvalidRequest)
	e.conn.notify("exit", nil)
	e.check(e.quit())
}

func TestServe_ReportsAnUncleanEnd(t *testing.T) {
	e := newEditor(t)
	e.conn.notify("exit", nil)
	if err := e.quit(); !errors.Is(err, ErrNoShutdown) {
		t.Errorf("got %v, want %v", err, ErrNoShutdown)
	}
	e = newEditor(t)
	fmt.Fprint(e.input, "hello\r\n\r\n")
	if err := e.quit(); !errors.Is(err, jsonrpc2.ErrInvalidHeader) {
		t.Errorf("got %v, want %v", err, jsonrpc2.ErrInvalidHeader)
	}
}

var queries = []string{"completion", "hover", "definition", "references", "documentHighlight", "documentSymbol", "formatting"}

// probe sends a query, and checks that the ranges in the response exist and fit the query.
func (e *editor) probe(method, name string, offset int) {
	content := e.texts[name]
	for offset > 0 && offset < len(content) && (!utf8.RuneStart(content[offset]) || content[offset-1:offset+1] == "\r\n") {
		offset--
	}
	switch method {
	case "completion":
		var list completions
		e.requestAt(method, name, offset, &list)
		if len(list.Items) > 0 && e.offset(name, list.Items[0].TextEdit.Range.End) != offset {
			e.t.Fatalf("got the completion %v, want one that ends at offset %d of %q", list.Items[0], offset, content)
		}
	case "hover":
		var h struct{ Range *protocol.Range }
		e.requestAt(method, name, offset, &h)
		if h.Range != nil && (offset < e.offset(name, h.Range.Start) || offset > e.offset(name, h.Range.End)) {
			e.t.Fatalf("got a hover for %v, want one for offset %d of %q", h.Range, offset, content)
		}
	case "documentSymbol":
		var symbols []protocol.DocumentSymbol
		e.requestAt(method, name, offset, &symbols)
		for _, s := range symbols {
			// A name in YAML may be written with escapes.
			got := strings.Trim(e.textAt(name, s.SelectionRange), "`")
			if (got != s.Name && !strings.Contains(got, `\`)) || !strings.Contains(e.textAt(name, s.Range), got) {
				e.t.Fatalf("got the symbol %v at the text %q of %q", s, got, content)
			}
		}
	default:
		var places []struct{ Range protocol.Range }
		e.requestAt(method, name, offset, &places)
		for _, p := range places {
			e.textAt(name, p.Range)
		}
	}
}

// shippedSchemas returns the schemas of the examples and of the parser's tests, by the name of their file.
func shippedSchemas(t *testing.T) map[string]string {
	const root = "../../../../"
	schemas := map[string]string{}
	for _, pattern := range []string{"examples/*.yaml", "examples/*/*.yaml", "examples/*/*.zed", "schema/testdata/good/*.zed"} {
		names, _ := filepath.Glob(root + pattern)
		for _, name := range names {
			data, _ := os.ReadFile(name)
			// In the parser's tests, the expected output follows a line of equals signs.
			input, _, _ := strings.Cut("\n"+string(data), "\n=")
			if f, err := (validationfile.Options{}).Parse(name, []byte(input)); err == nil {
				schemas[strings.TrimPrefix(name, root)] = f.Schema.Text
			}
		}
	}
	if len(schemas) < 25 {
		t.Fatalf("found %d schemas, want at least 25", len(schemas))
	}
	return schemas
}

// Each schema is typed into the kind of file that it ships in. The cost grows with the square of its size, so only "make sim"
// types all of the largest ones. Other runs type a random part of them, and paste the rest.
func TestServe_SimulatedTypingOfEveryShippedSchema(t *testing.T) {
	seed, duration := harness.Simulation(t)
	maxKeys := 2000
	if duration > 0 {
		maxKeys = schema.MaxSourceLen
	} else if testing.Short() {
		maxKeys = 50
	}
	t.Logf("PEMBA_SEED=%d", seed)

	for path, source := range shippedSchemas(t) {
		t.Run(path, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, uint64(len(source))))
			name, content, tail := filepath.Base(path), "// é😀\n"+source, ""
			from := 0
			if filepath.Ext(name) == ".yaml" {
				content, tail, from = inYAML(content), "\nnever: []\n", len("schema: |-\n")
			}

			keys := strings.Split(content, "")
			if random.IntN(2) == 0 {
				for i := range keys {
					keys[i] = crlf(keys[i])
				}
			}
			to := len(keys)
			if to-from > maxKeys {
				from += random.IntN(to - from - maxKeys)
				to = from + maxKeys
			}

			e := newEditor(t)
			e.open(name, strings.Join(keys[:from], "")+tail)
			for _, key := range append(slices.Clone(keys[from:to]), strings.Join(keys[to:], "")) {
				cursor := len(e.texts[name]) - len(tail)
				e.edit(name, cursor, cursor, key)
				e.until("diagnostics", func() bool { return e.isCurrent(name) })
				for _, d := range e.shown[e.uri(name)].Diagnostics {
					e.textAt(name, d.Range)
				}

				switch random.IntN(4) {
				case 0:
					e.probe("completion", name, cursor+len(key))
				case 1:
					e.probe(queries[random.IntN(len(queries))], name, random.IntN(len(e.texts[name])+1))
				}
			}

			// This replaces the result of the run that has seen the file without a schema.
			e.tell("didSave", name)
			_, warnings, _ := validationfile.NewSchema(name, source, 1).Check()
			e.expect(name, slices.Repeat([]string{`.*\([a-z-]+\)$`}, len(warnings))...)
		})
	}
}

func FuzzServe(f *testing.F) {
	f.Add(sample, "parent->", uint16(400))
	f.Add(crlf(inYAML(leakySchema)+leakyTests), "😀", uint16(60))
	f.Add("use import\nuse openfga\nimport 's.zed'\ndefinition `a` { relation r: a = _this }", "\r", uint16(30))
	f.Add("schema: \"definition a {\\n\\\n relation r: \\x61 }\"", "\u2028", uint16(20))
	f.Add("schemaFile: 's.zed'\n"+leakyTests, "definition a {}", uint16(0))
	f.Fuzz(func(t *testing.T, content, typed string, at uint16) {
		cut := int(at) % (len(content) + 1)
		before, after := strings.ToValidUTF8(content[:cut], "?"), strings.ToValidUTF8(content[cut:], "?")
		before, typed = strings.TrimRight(before, "\r"), strings.ToValidUTF8(typed, "?")
		e := newEditor(t)
		for _, name := range []string{"s.zed", "v.yaml"} {
			e.open(name, before+after)
			e.edit(name, len(before), len(before), typed)
			for _, method := range queries {
				e.probe(method, name, len(before)+len(typed))
			}
		}
		e.call("shutdown", nil, new(any))
	})
}

// largeSchema returns a valid schema of 2,000 lines. It has no caveats, whose compilation would hide the server's share of the time.
func largeSchema() string {
	var b strings.Builder
	b.WriteString("definition user {}\n")
	for i := range 200 {
		fmt.Fprintf(&b, `// Type %d inherits from its parent.
definition type%[1]d {
  relation parent: type%d
  relation owner: user
  relation viewer: user | type0#owner
  relation banned: user
  permission edit = owner + parent->edit
  permission view = (edit + viewer + parent->view) - banned
}

`, i, i/2)
	}
	return b.String()
}

// BenchmarkDiagnostics alternates between checking a schema directly and waiting for the diagnostics after a keystroke. It
// reports the median of each, and their ratio, which should be at most 2.
func BenchmarkDiagnostics(b *testing.B) {
	source := largeSchema()
	for _, c := range []struct{ name, content string }{
		{"schema.zed", source}, {"imports.zed", "use import\nimport \"other.zed\"\n" + source}, {"inline.yaml", inYAML(source)},
	} {
		for _, hasProof := range []bool{false, true} {
			b.Run(fmt.Sprintf("%s/proof=%t", c.name, hasProof), func(b *testing.B) {
				e := newEditor(b)
				e.write("other.zed", "definition other {}")
				e.open(c.name, c.content)
				e.expect(c.name)
				cursor := e.find(c.name, "^inherits")
				var direct, served []time.Duration
				for b.Loop() {
					if hasProof && len(e.progress) == 0 {
						e.startProofs()
					}
					start := time.Now()
					parsed, err := schema.Parse(source)
					e.check(err)
					_, err = schema.Validate(parsed)
					e.check(err)
					direct = append(direct, time.Since(start))
					start = time.Now()
					e.edit(c.name, cursor, cursor, "x")
					e.expect(c.name)
					served = append(served, time.Since(start))
				}
				b.ReportMetric(medianMillis(direct), "direct-ms")
				b.ReportMetric(medianMillis(served), "server-ms")
				b.ReportMetric(medianMillis(served)/medianMillis(direct), "ratio")
			})
		}
	}
}

func medianMillis(times []time.Duration) float64 {
	slices.Sort(times)
	return times[len(times)/2].Seconds() * 1000
}
