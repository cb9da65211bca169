package browsertest

import (
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

const pages = "testdata/pages.yaml"

// A support engineer finds out why a user has no access, using only the keyboard.
func TestAsk_ShowsTheReason(t *testing.T) {
	p := open(t, serve(t, "--load", pages), 1280)
	p.await(".notice", "For example")
	p.press("/")
	p.press("user:emma" + kb.Tab + "vi")
	p.await("[role=option]", "view")
	p.press(kb.ArrowDown + kb.Enter + kb.Tab + "page:salaries" + kb.Enter)
	p.await(".decision", "Denied")
	p.await(".cancelled", "restricted")
	p.await(".remedies", "pemba tuple delete 'page:salaries#restricted@user:*'")
	if !p.isTrue(`document.activeElement.matches(".decision:focus-visible")`) {
		t.Error("the focus is not on the answer")
	}
	if p.isTrue(`!location.hash.includes("salaries")`) {
		t.Error("the link does not contain the question")
	}
}

// On request, the picture says who wrote its tuples.
func TestAsk_ShowsWhoWroteTheTuples(t *testing.T) {
	address := serve(t, "--load", pages)
	p := open(t, address, 1280)
	show := func() {
		t.Helper()
		p.visit("#/ask?subject=user:emma&permission=view&object=page:salaries")
		p.await(".decision", "Denied")
		p.tabTo("button", "Show who wrote this")
		p.press(kb.Enter)
	}
	show()
	p.await("figcaption", "Written 20")
	command(t, address, "tuple", "delete", "page:salaries#restricted@user:*")
	command(t, address, "tuple", "write", "page:salaries#restricted@user:*")
	show()
	p.await("figcaption", "UTC by anonymous")
	p.await("figcaption", "UTC by pemba serve --load")
	p.accessible()
}

// A question becomes a validation file, which "pemba validate" accepts.
func TestAsk_CopiesATest(t *testing.T) {
	p := open(t, serve(t, "--load", pages), 1280)
	p.visit("#/ask?subject=user:emma&permission=view&object=page:salaries")
	p.await(".decision", "Copy as test")
	p.isTrue(`Object.defineProperty(navigator, "clipboard", { value: { writeText: (text) => (window.copied = text) } }) === navigator`)
	p.click(".decision button")
	p.awaitTrue("window.copied")
	copied, err := chromedp.Run(p.ctx, chromedp.Evaluate[string]("window.copied"))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "copied.yaml")
	if err := os.WriteFile(file, []byte(copied), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(pemba, "validate", file).CombinedOutput(); err != nil || !strings.Contains(string(out), "4 tuples, 1 assertion") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestAsk_ConditionalNamesTheContext(t *testing.T) {
	p := open(t, serve(t, "--load", pages), 1280)
	p.visit("#/ask?subject=user:carl&permission=view&object=page:plan")
	p.await(".decision", "Conditional")
	p.click(".decision button")
	p.press("10.1.2.3" + kb.Enter)
	p.await(".decision", "Allowed")
}

func TestAccess_ListsAndSearches(t *testing.T) {
	p := open(t, serve(t, "--load", pages), 1280)
	p.visit("#/access?list=subjects&object=page:news&permission=view&type=user")
	p.await(".total", "Every user, except 1")
	p.visit("#/access?list=objects&subject=user:ada&permission=edit&type=page")
	p.await(".total", "1 object")
	p.click("td a")
	p.await(".decision", "user:ada can edit page:home")
}

// Everything on the page Access can be reached with the keyboard.
func TestAccess_ByKeyboard(t *testing.T) {
	p := open(t, serve(t, "--load", pages), 1280)
	p.await(".notice", "For example")
	p.tabTo("nav a", "Access")
	p.press(kb.Enter)
	p.await("h1", "Who can do this?")
	p.press("/page:salaries" + kb.Tab + "ed")
	p.await("[role=option]", "edit")
	p.press(kb.ArrowDown + kb.Enter + kb.Tab + "user" + kb.Enter)
	p.await(".total", "0 subjects")
	p.press("/" + kb.Tab + kb.Tab + kb.Tab)
	p.tabTo("a", "ask about one of them")

	p.tabTo(".switch a", "Objects of a subject")
	p.press(kb.Enter)
	p.await("h1", "What can this subject reach?")
	p.press("/user:emma" + kb.Tab + "view" + kb.Tab + "page" + kb.Enter)
	p.await("td", "page:plan")
	p.tabTo("input[type=search]", "")
	p.press("pl")
	p.await(".total", "1 object")
	p.tabTo("button", "Download CSV")
	p.tabTo("td a", "page:plan")
	p.press(kb.Enter)
	p.await(".decision", "user:emma can view page:plan")
}

// So can everything on the page Schema.
func TestSchema_ByKeyboard(t *testing.T) {
	p := open(t, serve(t, "--load", pages), 1280)
	p.await(".notice", "For example")
	p.tabTo("nav a", "Schema")
	p.press(kb.Enter)
	p.await(".findings", "This is the stored schema")
	p.press("/" + kb.ArrowUp + kb.ArrowUp + kb.End + "$") // from the last line to page#view
	p.await(".places button", "Line 22")
	p.tabTo(".places button", "Line 22")
	p.press(kb.Enter) // the cursor is before the error
	p.press(kb.Delete + strings.Repeat(kb.Backspace, len(" - restricted")))
	p.await(".changes", "page#view")
	p.tabTo("button", "Compare with the stored tuples")
	p.press(kb.Enter)
	p.await(".impact", "gain access")
	p.tabTo(".impact a", "user:emma, page:salaries")
	p.tabTo("button", "Download schema.zed")
	p.tabTo("nav a", "Ask") // the editor does not keep the focus
}

// An author sees errors at their line, and who gains access.
func TestSchema_ShowsErrorsAndChanges(t *testing.T) {
	p := open(t, serve(t, "--load", pages), 1280)
	p.visit("#/schema")
	p.await(".findings", "This is the stored schema")
	p.isTrue(`document.querySelector("textarea").focus() === undefined`)
	p.press("x")
	p.await(".places button", "Line 24") // the cursor is at the end
	p.press(kb.Backspace)
	p.await(".findings", "This is the stored schema")
	p.replace("textarea", "read - restricted", "read")
	p.await(".changes", "page#view")
	p.await(".changes", "Wider")
	p.click(".impact + .actions button")
	p.await(".impact", "gain access")
	p.await(".impact a", "user:emma, page:salaries")
}

// A rejected key keeps what was entered, and the key is in no link.
func TestKey_IsEnteredOnce(t *testing.T) {
	keys, out := filepath.Join(t.TempDir(), "keys"), filepath.Join(t.TempDir(), "key")
	if text, err := exec.Command(pemba, "key", "create", "support", "--keys-file", keys, "--out", out).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	key, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	p := open(t, serve(t, "--load", pages, "--keys-file", keys), 1280)
	p.await("dialog[open]", "requires a key")
	p.press("wrong" + kb.Enter)
	p.await("dialog[open]", "rejected")
	if !p.isTrue(`document.querySelector("dialog[open] input").value === "wrong"`) {
		t.Error("the rejected key is gone")
	}
	p.replace("dialog[open] input", "wrong", strings.TrimSpace(string(key)))
	p.press(kb.Enter)
	p.await(".notice", "For example")
	p.visit("#/ask?subject=user:emma&permission=view&object=page:plan")
	p.await(".decision", "Allowed")
	if p.isTrue(`location.href.includes("key") || localStorage.getItem("pemba-key") !== null`) {
		t.Error("the key is in the URL, or outlives the tab")
	}
}

func TestEmptyStates_NameTheNextStep(t *testing.T) {
	p := open(t, serve(t), 360)
	p.await(".notice", "pemba import examples/docs.yaml")
	p.visit("#/access")
	p.await(".notice", "There is no schema yet")
	p.visit("#/schema")
	p.await(".notice", "There is no schema yet")
	p.await(".changes", "document is a new type")
}

// IDs come from elsewhere: they are neither markup, nor look like others, nor break the layout.
func TestPages_ShowHostileIDs(t *testing.T) {
	address := serve(t, "--load", pages)
	ids := []string{`<img/src=x/onerror=document.title="hacked">`, `<script>document.title="hacked"</script>`, "abc\u202egnp.exe", strings.Repeat("x", 1024)}
	var tuples []string
	for _, id := range ids {
		tuples = append(tuples, "page:"+id+"#reader@user:"+id)
	}
	command(t, address, append([]string{"tuple", "write"}, tuples...)...)
	p := open(t, address, 360)
	check := func() {
		t.Helper()
		if !p.isTrue(`document.title.endsWith("pemba") && !document.querySelector("main img, main script")`) {
			t.Error("an ID became markup")
		}
		if p.isTrue(`document.querySelector(".result").textContent.includes("\u202e")`) {
			t.Error("an ID changes the direction of text")
		}
		if p.isTrue(`document.documentElement.scrollWidth > innerWidth`) {
			t.Error("an ID is wider than the page")
		}
	}
	for _, id := range ids {
		subject, object := url.QueryEscape("user:"+id), url.QueryEscape("page:"+id)
		p.visit("#/ask?subject=" + subject + "&permission=view&object=" + object)
		p.await(".decision", "Allowed")
		check()
		p.visit("#/access?list=objects&permission=view&type=page&subject=" + subject)
		p.await(".total", "objects")
		check()
	}
	p.visit("#/access?list=subjects&permission=view&type=user&object=page:%3Cb%3E")
	p.await(".notice", "No subject")
	check()
}
