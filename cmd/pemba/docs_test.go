//go:build unix

package main

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

const (
	typeScriptTutorial = "../../docs/start/typescript.md"
	pythonTutorial     = "../../docs/start/python.md"
	schemaReference    = "../../docs/reference/schema.md"
	homePage           = "../../docs/index.md"
)

// clientPages lists the pages whose commands need the packages of the clients for TypeScript and Python.
var clientPages = []string{typeScriptTutorial, pythonTutorial}

// pages returns the pages of the documentation.
func pages(t *testing.T) []string {
	t.Helper()
	names, err := filepath.Glob("../../docs/*.md")
	nested, _ := filepath.Glob("../../docs/*/*.md")
	if err != nil || len(names) == 0 || len(nested) == 0 {
		t.Fatalf("%d and %d pages, %v", len(names), len(nested), err)
	}
	return append(names, nested...)
}

// allPages returns the Markdown files of the whole repository, including those that describe the design of packages.
func allPages(t *testing.T) (names []string) {
	t.Helper()
	harness.NoError(t, filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "bin", "dist", "node_modules", "testdata"}, d.Name()):
			return filepath.SkipDir
		case filepath.Ext(path) == ".md":
			names = append(names, path)
		}
		return nil
	}))
	return names
}

// A docCommand is a command on a page, with the output that the page shows for it.
type docCommand struct {
	line int

	// command has no prompt. It has several lines if they end with a backslash, or within JSON in quotes.
	command string

	prints []string
}

// console returns the commands in the ```console blocks of a page.
func console(t *testing.T, page string) []docCommand {
	t.Helper()
	text := harness.ReadFile(t, page)
	var out []docCommand
	indent, inside := "", false
	for i, line := range strings.Split(text, "\n") {
		if fence, bare := indented(line); strings.HasPrefix(bare, "```") {
			indent, inside = fence, bare == "```console"
			continue
		}
		line = strings.TrimPrefix(line, indent)
		command, prompt := strings.CutPrefix(line, "$ ")
		switch {
		case !inside:
		case prompt:
			out = append(out, docCommand{line: i + 1, command: command})
		case len(out) == 0:
			t.Fatalf("%s:%d: output without a command", page, i+1)
		default:
			out[len(out)-1].add(line)
		}
	}
	return out
}

// indented splits a line into its leading spaces and the rest.
func indented(line string) (blanks, rest string) {
	rest = strings.TrimLeft(line, " ")
	return line[:len(line)-len(rest)], rest
}

// add adds the next line of a block, which continues the command or is a line of its output.
func (c *docCommand) add(line string) {
	isWithinJSON := strings.Count(c.command, "'")%2 == 1 && strings.Contains(c.command, "'{")
	if isWithinJSON || strings.HasSuffix(c.command, `\`) {
		c.command += "\n" + line
	} else {
		c.prints = append(c.prints, line)
	}
}

// elections generalizes the parts of a cluster's status that an election changes. On a busy machine, an
// election can happen at any time.
var elections = strings.NewReplacer(
	"in term 2,", `in term \d+,`,
	"voter, leader,", "voter, (?:leader|follower),",
	"voter, follower,", "voter, (?:leader|follower),")

// matches reports whether the output got consists of the given lines. "..." within a line matches any
// text, and "..." as a whole line matches any number of lines.
func matches(lines []string, got string) bool {
	var pattern strings.Builder
	for _, line := range lines {
		if line == "..." {
			pattern.WriteString(`(?:.*\n)*`)
			continue
		}
		pattern.WriteString(elections.Replace(strings.ReplaceAll(regexp.QuoteMeta(line), `\.\.\.`, `.*`)) + `\n`)
	}
	return regexp.MustCompile("^(?:" + pattern.String() + ")$").MatchString(got)
}

// serveForTest starts a server with fresh data and returns its address.
func serveForTest(t *testing.T) string {
	t.Helper()
	return process.StartNode(t, exec.Command("pemba", "serve", "--data-dir", filepath.Join(t.TempDir(), "data"))).AwaitReady()
}

// TestDocs_CommandsPrintWhatThePagesSay runs the console blocks of each page in order. A page gets a
// server of its own, unless it starts servers itself.
func TestDocs_CommandsPrintWhatThePagesSay(t *testing.T) {
	for _, page := range pages(t) {
		commands := console(t, page)
		if len(commands) == 0 {
			continue
		}
		t.Run(strings.ReplaceAll(strings.TrimPrefix(page, "../../docs/"), "/", "-"), func(t *testing.T) {
			isModel := strings.Contains(page, "/model/")
			if testing.Short() && (isModel || len(commands) > 5 || runsProgram(commands, "pemba bench")) {
				t.Skip("starts many processes, or runs a benchmark")
			}
			if slices.Contains(clientPages, page) {
				t.Skip(`it needs the packages of the clients; run "make integration ONLY=clients"`)
			}
			t.Parallel()
			for _, program := range []string{"curl", "jq", "openssl", "python3"} {
				if runsProgram(commands, program) && isMissing(program) {
					t.Skip("it needs " + program)
				}
			}
			if page == runbook && !hasOpenSSL3() {
				t.Skip("it needs OpenSSL 3 or later")
			}
			runPage(t, page, commands)
		})
	}
}

// hasOpenSSL3 reports whether the openssl command is OpenSSL 3 or later. On macOS, it is LibreSSL by default.
func hasOpenSSL3() bool {
	version, err := exec.Command("openssl", "version").Output()
	return err == nil && regexp.MustCompile(`^OpenSSL [3-9]`).Match(version)
}

// runPage runs the commands of a page, and compares their output with what the page shows.
func runPage(t *testing.T, page string, commands []docCommand) {
	t.Helper()
	addr := ""
	if !runsProgram(commands, "pemba serve") {
		addr = serveForTest(t)
	}
	for i, got := range runAll(t, commands, addr) {
		if c := commands[i]; !matches(c.prints, got) {
			diff := cmp.Diff(strings.Join(c.prints, "\n")+"\n", got)
			t.Errorf("%s:%d: $ %s\n(-the page +what it prints)\n%s", page, c.line, c.command, diff)
		}
	}
}

func TestDocs_DotsMatchAnything(t *testing.T) {
	for _, c := range []struct {
		want []string
		got  string
		ok   bool
	}{
		{nil, "", true},
		{nil, "allowed\n", false},
		{[]string{"allowed"}, "allowed\n", true},
		{[]string{"allowed"}, "allowed\ndenied\n", false},
		{[]string{"pt1_..."}, "pt1_q6P5\n", true},
		{[]string{"pt1_..."}, "pemba: no\n", false},
		{[]string{"a", "...", "z"}, "a\nb\nc\nz\n", true},
		{[]string{"a", "...", "z"}, "a\nz\n", true},
		{[]string{"a", "...", "z"}, "a\nb\n", false},
		{[]string{"n1 voter, leader, 7"}, "n1 voter, follower, 7\n", true},
	} {
		if got := matches(c.want, c.got); got != c.ok {
			t.Errorf("%q matches %q: %v", c.want, c.got, got)
		}
	}
}

var (
	link        = regexp.MustCompile(`\]\(([^)#: ]*)(?:#([^) ]*))?(?: "[^"]*")?\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\w -]`)
)

// headings returns the anchors of a page's headings, in the form that GitHub gives them.
func headings(t *testing.T, page string) map[string]bool {
	t.Helper()
	text := harness.ReadFile(t, page)
	anchors := map[string]bool{}
	for _, h := range heading.FindAllStringSubmatch(text, -1) {
		anchors[strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-")] = true
	}
	return anchors
}

func TestDocs_LinksLeadToFilesAndHeadings(t *testing.T) {
	// anchors maps each page to its anchors.
	anchors := map[string]map[string]bool{}
	for _, page := range allPages(t) {
		text := harness.ReadFile(t, page)
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			target := page
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(page), m[1])
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: %s: %v", page, m[0], err)
				continue
			}
			if m[2] != "" && anchors[target] == nil {
				anchors[target] = headings(t, target)
			}
			if m[2] != "" && !anchors[target][m[2]] {
				t.Errorf("%s: %s: there is no such heading", page, m[0])
			}
		}
	}
}

// Commands in running text are not executed, so check at least that they exist.
func TestDocs_CommandsInTheTextExist(t *testing.T) {
	root := commands.Describe()
	root.InitDefaultHelpCmd()
	command := regexp.MustCompile("`(?:bin/)?pemba((?: [a-z][a-z-]*)+)[` ]")
	for _, page := range append(pages(t), "../../README.md") {
		for _, m := range command.FindAllStringSubmatch(harness.ReadFile(t, page), -1) {
			if cmd, rest, err := root.Find(strings.Fields(m[1])); err != nil || (len(rest) > 0 && cmd.HasSubCommands()) {
				t.Errorf("%s: there is no command pemba%s", page, m[1])
			}
		}
	}
}

func TestDocs_IndexHasEachPageOnce(t *testing.T) {
	index := harness.ReadFile(t, "../../docs/README.md")
	for _, page := range pages(t) {
		name := strings.TrimPrefix(page, "../../docs/")
		if n := strings.Count(index, "]("+name+")"); n != 1 && name != "README.md" && page != homePage {
			t.Errorf("docs/README.md links to %s %d times, want once", name, n)
		}
	}
}

// The documentation stays small enough to read. To add a page, first merge or remove another.
func TestDocs_StaySmall(t *testing.T) {
	const maxPages, maxWords, maxReadmeWords = 63, 78_000, 1050
	handWritten := slices.DeleteFunc(pages(t), func(page string) bool {
		return page == homePage || (strings.Contains(page, "/reference/") && strings.Contains(harness.ReadFile(t, page), "generates this page"))
	})
	if len(handWritten) > maxPages {
		t.Errorf("got %d hand-written pages in docs, want at most %d", len(handWritten), maxPages)
	}
	total := 0
	for _, page := range append(handWritten, homePage) {
		total += len(strings.Fields(harness.ReadFile(t, page)))
	}
	if total > maxWords {
		t.Errorf("got %d words in the hand-written pages of docs, want at most %d", total, maxWords)
	}
	// Most words of the generated part are the chart's text alternative, whose length depends on the results.
	readme := regexp.MustCompile(`(?s)<!-- from bench/results.*?<!-- end of the generated part -->`).ReplaceAllString(harness.ReadFile(t, "../../README.md"), "")
	if words := len(strings.Fields(readme)); words > maxReadmeWords {
		t.Errorf("got %d hand-written words in README.md, want at most %d", words, maxReadmeWords)
	}
}

var example = regexp.MustCompile(`\.\./examples/((?:leaves/|notes/|recipes/|rowfilters/|sharing/)?[\w-]+\.yaml)`)

// exampleLines returns the lines of the schema in the first example that a page names. The result is
// empty if the page names no example.
func exampleLines(t *testing.T, page string) map[string]bool {
	t.Helper()
	isPresent := make(map[string]bool)
	m := example.FindStringSubmatch(page)
	if m == nil || !strings.Contains(page, "```zed") {
		return isPresent
	}
	name := "../../examples/" + m[1]
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	file, err := validationfile.Options{}.Parse(name, data)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(file.Schema.Text) {
		isPresent[strings.TrimSpace(line)] = true
	}
	return isPresent
}

func TestDocs_SchemasAreTheExamples(t *testing.T) {
	for _, page := range pages(t) {
		if page == schemaReference {
			continue
		}
		text := harness.ReadFile(t, page)
		isPresent := exampleLines(t, text)
		inside := false
		for i, line := range strings.Split(text, "\n") {
			line = strings.TrimSpace(line)
			switch {
			case strings.HasPrefix(line, "```"):
				inside = line == "```zed"
			case inside && !isPresent[line]:
				t.Errorf("%s:%d: not in the schema of the example: %s", page, i+1, line)
			}
		}
	}
}

// The schemas of the reference come from no example, so validate them.
func TestDocs_SchemasOfTheReferenceAreValid(t *testing.T) {
	found := blocks(t, schemaReference, "zed")
	if len(found) == 0 {
		t.Error("got no schema in the reference, want some")
	}
	for _, text := range found {
		if status, out, stderr := pemba(text, "validate", "-"); status != 0 {
			t.Errorf("got status %d and %s%s, want a valid schema:\n%s", status, out, stderr, text)
		}
	}
}

// A reader may copy a recipe from its page, so the page must show the whole schema, and the single relations
// on which its proofs rely.
func TestDocs_RecipesShowTheirFiles(t *testing.T) {
	for _, name := range recipeFiles(t) {
		text := harness.ReadFile(t, name)
		file, err := validationfile.Options{}.Parse(name, []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		single := regexp.MustCompile(`(?m)^single:\n(?: .*\n)+`).FindString(text)
		page := "../../docs/model/" + strings.TrimSuffix(filepath.Base(name), ".yaml") + ".md"
		for language, want := range map[string]string{"zed": file.Schema.Text + "\n", "yaml": single} {
			got := strings.Join(blocks(t, page, language), "")
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("%s differs from %s (-the file +the page):\n%s", page, name, diff)
			}
		}
	}
}

// The Go code in the tutorial must be copied from its example, which has tests.
func TestDocs_GoCodeOfTheTutorialIsTheExample(t *testing.T) {
	files, err := filepath.Glob("../../examples/notes/*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files, %v", len(files), err)
	}
	var example strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		example.Write(text)
	}
	page := harness.ReadFile(t, "../../docs/start/go.md")
	blocks := strings.Split(page, "```go\n")[1:]
	for _, block := range blocks {
		code, _, _ := strings.Cut(block, "```")
		if !strings.Contains(example.String(), code) {
			t.Errorf("not in examples/notes:\n%s", code)
		}
	}
	if len(blocks) == 0 {
		t.Error("the tutorial has no Go code")
	}
}

func TestDocs_GoCodeOfTheEmbeddingGuideIsTheExample(t *testing.T) {
	source := harness.ReadFile(t, "../../server/example_test.go")
	found := blocks(t, "../../docs/guides/clients.md", "go")
	_, section, _ := strings.Cut(harness.ReadFile(t, "../../docs/guides/clients.md"), "## Embed pemba")
	found = slices.DeleteFunc(found, func(code string) bool { return !strings.Contains(section, code) })
	if len(found) == 0 {
		t.Error("the guide has no Go code for embedding")
	}
	for _, code := range found {
		if !strings.Contains(source, code) {
			t.Errorf("not in server/example_test.go:\n%s", code)
		}
	}
}

// The code in the other tutorials must be copied from the example that their commands run.
func TestDocs_CodeOfTheOtherTutorialsIsTheExample(t *testing.T) {
	const sharing = "../../examples/sharing/"
	for _, c := range []struct{ page, language, service, test string }{
		{pythonTutorial, "python", "service.py", "test_service.py"},
		{typeScriptTutorial, "ts", "service.ts", "service.test.ts"},
	} {
		source := harness.ReadFile(t, sharing+c.service) + harness.ReadFile(t, sharing+c.test)
		found := blocks(t, c.page, c.language)
		if len(found) == 0 {
			t.Errorf("got no block of %s in %s, want some", c.language, c.page)
		}
		for _, code := range found {
			if !strings.Contains(source, code) {
				t.Errorf("%s: not in examples/sharing:\n%s", c.page, code)
			}
		}
	}
}

// The recipes for row filters must be copied from the files that test/suites/sql runs.
func TestDocs_RecipesForRowFiltersAreTested(t *testing.T) {
	const page = "../../docs/guides/row-filters.md"
	source := ""
	for _, file := range []string{"list.go", "columns.py", "with_django.py", "with_sqlalchemy.py", "drizzle.ts", "prisma/list.ts"} {
		source += harness.ReadFile(t, "../../examples/rowfilters/"+file)
	}
	for _, code := range slices.Concat(blocks(t, page, "go"), blocks(t, page, "python"), blocks(t, page, "ts")) {
		if !strings.Contains(source, code) {
			t.Errorf("%s: not in examples/rowfilters:\n%s", page, code)
		}
	}
}

// The code for application tests, connections and Django must be copied from the examples, which have tests.
func TestDocs_RecipesForApplicationsAreTested(t *testing.T) {
	var source strings.Builder
	for _, pattern := range []string{"sharing/*.go", "sharing/*.ts", "sharing/*.py", "sharing/*.ini", "django/*.py"} {
		for _, file := range harness.Must(filepath.Glob("../../examples/" + pattern)) {
			source.WriteString(harness.ReadFile(t, file))
		}
	}
	_, django, _ := strings.Cut(harness.ReadFile(t, "../../docs/guides/clients.md"), "### Django")
	django, _, _ = strings.Cut(django, "\n## ")
	block := regexp.MustCompile("(?s)```(?:go|ts|python|ini)\\b[^\n]*\n(.*?)```")
	for _, text := range []string{django, harness.ReadFile(t, "../../docs/guides/testing.md"), harness.ReadFile(t, "../../docs/guides/connections.md")} {
		found := block.FindAllStringSubmatch(text, -1)
		if len(found) == 0 {
			t.Errorf("got no code in %.40q, want some", text)
		}
		for _, m := range found {
			if !strings.Contains(source.String(), m[1]) {
				t.Errorf("not in examples/sharing or examples/django:\n%s", m[1])
			}
		}
	}
}

// The guides to checks, writes, lists and testing show each call in all three languages. Apart from its indentation,
// every tab must be copied from an example that has tests.
func TestDocs_CodeTabsAreCompleteAndTested(t *testing.T) {
	indentation := regexp.MustCompile(`(?m)^[ \t]+`)
	var source strings.Builder
	for _, pattern := range []string{"sharing/*.go", "sharing/*.ts", "sharing/*.py", "rowfilters/*.go", "rowfilters/*.ts", "rowfilters/*.py"} {
		for _, file := range harness.Must(filepath.Glob("../../examples/" + pattern)) {
			source.WriteString(indentation.ReplaceAllString(harness.ReadFile(t, file), ""))
		}
	}
	tab := regexp.MustCompile("```(go|ts|python)\n((?:[^`\n].*\n|\n)*)```\n\n?")
	group := regexp.MustCompile("(?:" + tab.String() + "){2,}")
	for _, page := range []string{
		"consistency", "guides/changes", "guides/clients", "guides/conditional-writes", "guides/row-filters", "guides/sharing", "guides/testing",
	} {
		groups := group.FindAllString(harness.ReadFile(t, "../../docs/"+page+".md"), -1)
		if len(groups) == 0 {
			t.Errorf("%s: got no code tabs, want some", page)
		}
		for _, text := range groups {
			var languages []string
			for _, m := range tab.FindAllStringSubmatch(text, -1) {
				languages = append(languages, m[1])
				if !strings.Contains(source.String(), indentation.ReplaceAllString(m[2], "")) {
					t.Errorf("%s: not in examples/sharing or examples/rowfilters:\n%s", page, m[2])
				}
			}
			if want := []string{"go", "ts", "python"}; !slices.Equal(languages, want) {
				t.Errorf("%s: got the tabs %v, want %v:\n%s", page, languages, want, text)
			}
		}
	}
}

// The files in the guide to syncs must be copied from the example, which has tests, or from the tests of the follower.
func TestDocs_FilesOfTheSyncGuideAreTested(t *testing.T) {
	tested := harness.ReadFile(t, "../../examples/sync/sync.yaml") + harness.ReadFile(t, "../../dbsync/follower_test.go") +
		harness.ReadFile(t, "../../dbsync/follower_routine_test.go")
	found := blocks(t, "../../docs/guides/sync.md", "yaml")
	if len(found) == 0 {
		t.Error("got no block of yaml in the guide, want one")
	}
	for _, code := range found {
		if !strings.Contains(tested, code) {
			t.Errorf("not in examples/sync or the tests of the follower:\n%s", code)
		}
	}
}
