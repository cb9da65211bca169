package cli

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/terminal"
)

// onTerminal returns what print shows on a terminal of the given width.
func onTerminal(t *testing.T, columns int, print func(io.Writer) error) string {
	t.Helper()
	return terminal.Capture(t, columns, func(f *os.File) {
		stdio := &IO{Out: f, Err: io.Discard}
		stdio.EscapeStreams()
		if err := print(stdio.Out); err != nil {
			t.Error(err)
		}
	})
}

// exampleTables returns a table of each shape.
func exampleTables() (list, pairs, figures *Table) {
	list = &Table{Header: []string{"ID", "NAME", "DESCRIPTION"}}
	list.Add("b1g0123456789abcdefg", "日本語の名前", "the folder of the shop in production")
	list.Add("b1g9", "e\u0301", "")
	pairs = &Table{}
	pairs.Add("node", "n1 (leader, pemba v1.2.3), with clients at 127.0.0.1:50051")
	pairs.Add("cluster", "0123456789abcdef0123456789abcdef0123")
	figures = &Table{Header: []string{"operation", "requests/s", "p50", "p99"}, Keys: 1, AlignRight: true}
	figures.Add("check", "12,000", "1.5 ms", "12.5 ms")
	return list, pairs, figures
}

func TestTable_TakesTheFormThatFits(t *testing.T) {
	t.Setenv("NO_COLOR", "1")
	list, pairs, figures := exampleTables()
	for _, test := range []struct {
		table   *Table
		columns int
		want    string
	}{
		{list, 72, `
ID                    NAME          DESCRIPTION
b1g0123456789abcdefg  日本語の名前  the folder of the shop in production
b1g9                  e` + "\u0301"},
		{list, 71, `
ID                    NAME          DESCRIPTION
b1g0123456789abcdefg  日本語の名前  the folder of the shop in
                                    production
b1g9                  e` + "\u0301"},
		{list, 40, `
ID           b1g0123456789abcdefg
NAME         日本語の名前
DESCRIPTION  the folder of the shop in
             production

ID    b1g9
NAME  e` + "\u0301"},
		{pairs, 40, `
node     n1 (leader, pemba v1.2.3), with
         clients at 127.0.0.1:50051
cluster
  0123456789abcdef0123456789abcdef0123`},
		{figures, 31, `
  operation  requests/s     p50
      check      12,000  1.5 ms

  operation      p99
      check  12.5 ms`},
	} {
		if got := "\n" + onTerminal(t, test.columns, test.table.Print); got != test.want+"\n" {
			t.Errorf("%d columns: got%swant%s", test.columns, got, test.want)
		}
	}
}

func TestTable_FitsEveryWidthAndKeepsEveryWord(t *testing.T) {
	t.Setenv("NO_COLOR", "1")
	list, pairs, figures := exampleTables()
	for _, table := range []*Table{list, pairs, figures} {
		var piped strings.Builder
		if err := table.Print(&piped); err != nil {
			t.Fatal(err)
		}
		for columns := 1; columns <= 80; columns++ {
			got := onTerminal(t, columns, table.Print)
			words := map[string]bool{}
			for line := range strings.SplitSeq(got, "\n") {
				fields := strings.Fields(line)
				if displayWidth(line) > columns && (len(fields) > 1 || displayWidth(fields[0]) <= columns) {
					t.Errorf("%q does not fit %d columns", line, columns)
				}
				for _, word := range fields {
					words[word] = true
				}
			}
			for _, word := range strings.Fields(piped.String()) {
				if !words[word] {
					t.Errorf("%d columns: %q is missing from\n%s", columns, word, got)
				}
			}
		}
	}
}

func TestTable_HasOneLineForEachRowInAPipe(t *testing.T) {
	long := strings.Repeat("word ", 100) + "end"
	table := Table{}
	table.Add(Bad.Text("a\nb\tc"), long)
	table.Add(1, "")
	var out strings.Builder
	if err := table.Print(&Escaper{Raw: &out}); err != nil || out.String() != `a\u000ab\u0009c  `+long+"\n1\n" {
		t.Errorf("got %q, %v", &out, err)
	}
}

func TestPrint_ColorsOnlyWhatHasAStyle(t *testing.T) {
	t.Setenv("NO_COLOR", "")
	t.Setenv("TERM", "xterm")
	const hostile, escaped = "\x1b[32m", `\u001b[32m`
	got := onTerminal(t, 80, func(w io.Writer) error {
		out := NewBuffer(w)
		_, _ = out.WriteString(hostile + "\xc2")
		table := Table{}
		table.Add(Good.Text(hostile), hostile)
		_ = Println(out, Bad.Text("\x9b"+hostile), hostile)
		_ = table.Print(out)
		return out.Flush()
	})
	want := escaped + `\xc2` + "\x1b[31m" + `\x9b` + escaped + "\x1b[0m" + escaped + "\n\x1b[32m" + escaped + "\x1b[0m  " + escaped + "\n"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
