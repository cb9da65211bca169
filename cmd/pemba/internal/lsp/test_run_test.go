package lsp

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

const (
	leakySchema = "definition user {}\ndefinition doc {\n relation editor: user\n relation viewer: user\n permission view = viewer\n}"
	leakyTests  = "relationships: doc:a#editor@user:ann\nassertions:\n  assertTrue:\n    - doc:a#view@user:ann\nnever:\n  - doc: editor - view\n"

	failedAssertion = ` <- doc:a#view@user:ann> .*denied, not allowed\n.*no path leads`
	counterexample  = ` <- doc: editor - view> .*\n.*doc:\w+#editor@user:`
)

func TestTests_RunOnOpenAndOnSave(t *testing.T) {
	e := newEditor(t)
	e.open("v.yaml", crlf(inYAML(leakySchema)+leakyTests))
	e.expect("v.yaml", "11"+failedAssertion, "13"+counterexample)
	e.edit("v.yaml", 0, 0, "# 😀\r\n")
	e.expect("v.yaml", "12"+failedAssertion, "14"+counterexample)
	e.replace("v.yaml", "#view@", "#editor@")
	e.expect("v.yaml", "14"+counterexample)
	e.replace("v.yaml", "= viewer", "= viewer + editr")
	e.tell("didSave", "v.yaml")
	e.expect("v.yaml", "7 <editr>")
	e.replace("v.yaml", "editr", "editor")
	e.replace("v.yaml", "never", "nevr")
	e.tell("didSave", "v.yaml")
	e.expect("v.yaml", "13 <nevr:> unknown key")
	e.replace("v.yaml", "nevr:", "never: [")
	e.expect("v.yaml", `\d+ .*not YAML`)
}

func TestTests_RunWhenTheirSchemaIsSaved(t *testing.T) {
	e := newEditor(t)
	e.write("root.zed", "use import\nimport \"s.zed\"")
	e.write("s.zed", leakySchema)
	e.write("closed.yaml", "schemaFile: s.zed\n"+leakyTests)
	e.open("v.yaml", "schemaFile: root.zed\n"+leakyTests)
	e.expect("v.yaml", "5"+failedAssertion, "7"+counterexample)
	e.open("s.zed", leakySchema)
	e.tell("didSave", "s.zed")
	e.expect("closed.yaml", "5"+failedAssertion, "7"+counterexample)
	e.replace("s.zed", "= viewer", "= editr")
	e.tell("didSave", "s.zed")
	e.expect("v.yaml", `1 <schemaFile: root.zed> the tests did not run.*s.zed:5: "editr"`)
	e.replace("s.zed", "editr", "editor")
	e.tell("didSave", "s.zed")
	e.expect("v.yaml")
	e.expect("closed.yaml")
	// The file on disk still has the leak.
	e.tell("didClose", "s.zed")
	e.expect("v.yaml", "5"+failedAssertion, "7"+counterexample)
}

func TestTests_SayHowManyFailuresAreLeftOut(t *testing.T) {
	e := newEditor(t)
	e.open("v.yaml", inYAML(leakySchema)+"relationships: |\n"+strings.Repeat("  nonsense\n", maxFailures+7))
	e.expect("v.yaml", append(make([]string, maxFailures), `\d+ <nonsense> 7 more`)...)
}

// slowProofs returns a validation file that keeps the prover busy for many seconds: 15 pigeons do not fit into 14 holes.
func slowProofs() string {
	const holes = 14
	var relations, placed, clashes []string
	for p := range holes + 1 {
		var choices []string
		for h := range holes {
			choices = append(choices, fmt.Sprintf("p%d_h%d", p, h))
			relations = append(relations, "relation "+choices[h]+": user")
			for other := range p {
				clashes = append(clashes, fmt.Sprintf("(%s & p%d_h%d)", choices[h], other, h))
			}
		}
		placed = append(placed, "("+strings.Join(choices, " + ")+")")
	}
	content := inYAML(fmt.Sprintf("definition user {}\ndefinition doc {\n%s\npermission fit = (%s) - (%s)\n}",
		strings.Join(relations, "\n"), strings.Join(placed, " & "), strings.Join(clashes, " + "))) + "never:\n"
	for i := range 100 {
		content += fmt.Sprintf("  - doc: fit - p%d_h%d\n", i/holes, i%holes)
	}
	return content
}

// startProofs starts slow proofs, and returns the token of their progress indicator.
func (e *editor) startProofs() string {
	e.until("no progress", func() bool { return len(e.progress) == 0 })
	e.open("slow.yaml", slowProofs())
	e.until("progress", func() bool { return len(e.progress) == 1 })
	return slices.Collect(maps.Keys(e.progress))[0]
}

func TestTests_RunInTheBackgroundAndCanBeCanceled(t *testing.T) {
	e := newEditor(t)
	token := e.startProofs()
	e.open("v.yaml", inYAML(leakySchema)+leakyTests)
	e.expect("v.yaml", "11"+failedAssertion, "13"+counterexample)
	e.conn.notify("window/workDoneProgress/cancel", object{"token": token})
	e.expect("slow.yaml", "1 .*the tests were canceled")
	e.tell("didClose", "slow.yaml")
	for _, method := range []string{"didClose", "didSave"} {
		token = e.startProofs()
		e.tell(method, "slow.yaml")
		e.until("the end of the run", func() bool { return !e.progress[token] })
		// A run that had completed would have reported undecided invariants.
		e.expect("slow.yaml")
	}
}
