package browsertest

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// play runs a playground that ends with the test, and returns its URL.
func play(t *testing.T, args ...string) string {
	t.Helper()
	if pemba == "" {
		t.Fatal("PEMBA_BINARY is not set; run \"make browsertest\"")
	}
	cmd := exec.Command(pemba, append([]string{"play", "--no-open"}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt) // fails if it has ended
		if err := cmd.Wait(); err != nil {
			t.Errorf("the playground ended: %v", err)
		}
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	url, ok := strings.CutPrefix(strings.TrimSpace(line), "playground: ")
	if err != nil || !ok {
		t.Fatalf("%q, %v", line, err)
	}
	return url
}

const (
	schemaPane     = ".panes section:nth-child(1) textarea"
	tuplesPane     = ".panes section:nth-child(2) textarea"
	assertionsPane = ".panes section:nth-child(3) textarea"
)

// A newcomer writes a model with three assertions, with the mouse and by keyboard alone.
func TestPlay_NewcomerWritesAModel(t *testing.T) {
	url := play(t)
	for _, byKeyboard := range []bool{false, true} {
		t.Run(fmt.Sprintf("keyboard %v", byKeyboard), func(t *testing.T) {
			p := open(t, url, 1280)
			p.await(".state", "All 3 assertions hold")
			reach := func(selector string) {
				t.Helper()
				if !byKeyboard {
					p.click(selector)
					return
				}
				for range 30 {
					if p.press(kb.Tab); p.isTrue(fmt.Sprintf("document.activeElement.matches(%q)", selector)) {
						return
					}
				}
				t.Fatalf("Tab does not reach %s", selector)
			}
			if reach(".file select"); !byKeyboard {
				p.press(kb.Escape)
			}
			p.press("n") // new.yaml; whether several keys make one word depends on their timing
			p.await(".state", "No assertions")
			// The editor repeats the indentation of the line before.
			reach(schemaPane)
			p.press(kb.End + kb.Enter + "definition document {" + kb.Enter + "  relation owner: user" + kb.Enter + "relation reader: user" + kb.Enter +
				"permission view = reader + owner" + kb.Enter + kb.Backspace + kb.Backspace + "}")
			reach(tuplesPane)
			p.press("document:readme#owner@user:ann" + kb.Enter + "document:readme#reader@user:ben")
			reach(assertionsPane)
			p.isTrue(fmt.Sprintf(`document.querySelector(%q).setSelectionRange(0, 0) === undefined`, assertionsPane)) // a click moves the cursor
			p.press(kb.ArrowDown + kb.End + kb.Enter + "  - document:readme#view@user:ann" + kb.Enter + "- document:readme#view@user:ben" +
				kb.ArrowDown + kb.End + kb.Enter + "  - document:readme#owner@user:ann")
			p.await(".state", "1 of 3 assertions fails")
			p.await(".mistakes", "allowed, not denied")
			for range "ann" {
				p.press(kb.Backspace)
			}
			p.press("ben")
			p.await(".state", "All 3 assertions hold")

			// The other pages work on the model.
			p.isTrue(`(location.hash = "#/ask?subject=user:ben&permission=view&object=document:readme") !== ""`)
			p.await(".decision", "Allowed")
			p.click(".remedies button")
			p.await(".decision", "Denied")
			p.isTrue(`history.back() === undefined`)
			p.await(".state", "1 of 3 assertions fails")
		})
	}
}

// Each file of the gallery can be downloaded, and is the same for "pemba validate".
func TestPlay_DownloadsValidationFiles(t *testing.T) {
	p := open(t, play(t, "../../../../examples/notes/policy.yaml"), 360)
	p.isTrue(`(URL.createObjectURL = (file) => { window.saved = file.text(); return "#/play"; }) !== undefined`)
	p.isTrue(`(HTMLAnchorElement.prototype.click = () => {}) !== undefined`) // or the browser would save the files in the home directory
	for i, want := range []string{"4 tuples, 3 assertions", "4 tuples, 3 assertions", "", "", "", "0 tuples, 0 assertions"} {
		p.isTrue(fmt.Sprintf(`(() => {
			document.querySelector(".state").textContent = "";
			const select = document.querySelector(".file select");
			select.value = %d;
			return select.dispatchEvent(new Event("change"));
		})()`, i))
		p.await(".state", "ssertions")
		if p.isTrue(`document.querySelector(".mistakes") !== null`) {
			t.Errorf("file %d has mistakes", i)
		}
		p.isTrue(`[...document.querySelectorAll("main button")].find((b) => b.textContent === "Download").click() === undefined`)
		saved, err := chromedp.Run(p.ctx, chromedp.Evaluate[string]("window.saved", chromedp.EvalAwaitPromise))
		if err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(t.TempDir(), "saved.yaml")
		if err := os.WriteFile(file, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command(pemba, "validate", file).CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("file %d: %v: %s", i, err, out)
		}
	}
}

func TestPlay_ShowsMistakesAndHostileIDs(t *testing.T) {
	p := open(t, play(t), 360)
	p.await(".state", "All 3 assertions hold")
	p.replace(schemaPane, "permission manage", "permission")
	p.await(".mistakes button", "Schema, line 7")
	p.click(".mistakes button")
	if !p.isTrue(fmt.Sprintf(`document.activeElement.matches(%q)`, schemaPane)) {
		t.Error("the mistake does not lead to its line")
	}
	p.visit("") // the text is still there
	p.await(".mistakes button", "Schema, line 7")
	p.click(".play-bar button") // "Undo all changes"
	p.await(".state", "All 3 assertions hold")
	for _, id := range []string{`<img/src=x/onerror=document.title="hacked">`, `<script>document.title="hacked"</script>`, "abc\u202egnp.exe", strings.Repeat("x", 1024)} {
		p.replace(assertionsPane, "user:ben", "user:"+id)
		p.replace(assertionsPane, "assertFalse", "assertCaveated")
		p.await(".mistakes", "denied, not conditional")
		if !p.isTrue(`document.title === "Play – pemba" && !document.querySelector("main img, main script")`) {
			t.Error("an ID became markup")
		}
		if p.isTrue(`document.querySelector(".result").textContent.includes("\u202e")`) {
			t.Error("an ID changes the direction of text")
		}
		if p.isTrue(`document.documentElement.scrollWidth > innerWidth`) {
			t.Error("an ID is wider than the page")
		}
		p.click(".mistakes a")
		p.await(".decision", "Denied")
		p.isTrue(`history.back() === undefined`)
		p.await(".mistakes", "denied, not conditional")
		p.click(".play-bar button")
		p.await(".state", "All 3 assertions hold")
	}
}

// Without the node, the text is not lost.
func TestPlay_NodeIsUnreachable(t *testing.T) {
	p := open(t, play(t), 360)
	p.await(".state", "All 3 assertions hold")
	p.isTrue(`(window.answer = fetch, window.fetch = () => Promise.reject()) !== undefined`)
	p.replace(tuplesPane, "user:ann", "user:ada")
	p.await(".notice", "The node does not answer")
	p.isTrue(`(window.fetch = window.answer) !== undefined`)
	p.click(".notice button")
	p.await(".state", "2 of 3 assertions fail")
}
