package browsertest

import (
	"fmt"
	"os"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// accessible fails the test if axe-core finds a violation in what the page shows, in light or in
// dark colours.
func (p *page) accessible() {
	p.t.Helper()
	if !p.isTrue("Boolean(window.axe)") {
		source, err := os.ReadFile(os.Getenv("AXE"))
		if err != nil {
			p.t.Fatalf("read axe-core: %v; run \"make browsertest\"", err)
		}
		if _, err := chromedp.Run(p.ctx, chromedp.Evaluate[bool](string(source)+"\n;true")); err != nil {
			p.t.Fatal(err)
		}
	}
	for _, theme := range []string{"light", "dark"} {
		found, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](fmt.Sprintf(`(async () => {
			document.documentElement.dataset.theme = %q;
			const { violations } = await axe.run(document, { resultTypes: ["violations"] });
			return violations.flatMap((v) => [v.id + ": " + v.help, ...v.nodes.map((n) => "  " + n.html + "\n  " + n.failureSummary)]).join("\n");
		})()`, theme), chromedp.EvalAwaitPromise))
		if err != nil {
			p.t.Fatal(err)
		}
		if found != "" {
			url, _ := chromedp.Run(p.ctx, chromedp.Evaluate[string]("location.hash"))
			p.t.Errorf("%s, %s colours:\n%s", url, theme, found)
		}
	}
}

func TestPages_AreAccessible(t *testing.T) {
	p := open(t, serve(t, "--load", pages), 1280)
	for _, c := range []struct{ fragment, selector, text string }{
		{"#/ask", ".notice", "For example"},
		{"#/ask?subject=user:emma&permission=view&object=page:salaries", ".decision", "Denied"},
		{"#/ask?subject=user:zoe&permission=view&object=page:9", ".decision", "Allowed"},
		{"#/ask?subject=user:carl&permission=view&object=page:plan", ".decision", "Conditional"},
		{"#/ask?subject=user:eve&permission=edit&object=page:home", ".decision", "Denied"},
		{"#/ask?subject=robot:1&permission=edit&object=page:home", ".notice", "robot"},
		{"#/access", ".notice", ""},
		{"#/access?list=subjects&object=page:news&permission=view&type=user", ".total", "Every user"},
		{"#/access?list=objects&subject=user:ada&permission=view&type=page", ".total", "objects"},
		{"#/access?list=objects&subject=user:eve&permission=edit&type=page", ".notice", "cannot edit"},
		{"#/schema", ".findings", "This is the stored schema"},
	} {
		p.visit(c.fragment)
		p.await(c.selector, c.text)
		p.accessible()
	}
	p.replace("textarea", "read - restricted", "read - $")
	p.await(".places button", "Line")
	p.accessible()
	p.replace("textarea", "read - $", "read")
	p.await(".changes", "page#view")
	p.click(".impact + .actions button")
	p.await(".impact", "gain access")
	p.accessible()

	p.visit("#/ask")
	p.await(".notice", "For example")
	p.press("?")
	p.accessible()
	p.press(kb.Escape)
	p.await("body:not(:has(dialog[open])) h1", "Can this subject")
	p.press("/")
	p.await("[role=option]", "user:")
	p.press(kb.ArrowDown)
	p.accessible()
	p.isTrue(`(window.fetch = () => Promise.reject()) !== undefined`)
	p.press(kb.Escape + "user:emma" + kb.Tab + "view" + kb.Tab + "page:home" + kb.Enter)
	p.await(".notice", "The node does not answer")
	p.accessible()
}

func TestEmptyStates_AreAccessible(t *testing.T) {
	empty := open(t, serve(t), 360)
	for fragment, text := range map[string]string{"#/ask": "There is no schema yet", "#/access": "There is no schema yet", "#/schema": "There is no schema yet"} {
		empty.visit(fragment)
		empty.await(".notice", text)
		empty.accessible()
	}
}
