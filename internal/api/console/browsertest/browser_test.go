package browsertest

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/input"
	cdppage "github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// pemba is the binary under test.
var pemba = os.Getenv("PEMBA_BINARY")

// timeout bounds each wait for the browser. Only a test that fails reaches it.
const timeout = 2 * time.Minute

//go:embed testdata/idle.js
var idleScript string

// serve runs a server that ends with the test, and returns the URL of its console.
func serve(t *testing.T, flags ...string) string {
	t.Helper()
	if pemba == "" {
		t.Fatal("PEMBA_BINARY is not set; run \"make browsertest\"")
	}
	dir := t.TempDir()
	addrFile := filepath.Join(dir, "addr")
	server := exec.Command(pemba, append([]string{"serve", "--data-dir", filepath.Join(dir, "data"), "--listen", "127.0.0.1:0", "--admin-addr", "off",
		"--addr-file", addrFile}, flags...)...)
	var log bytes.Buffer
	server.Stdout, server.Stderr = &log, &log
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Wait() }()
	t.Cleanup(func() {
		_ = server.Process.Signal(os.Interrupt) // fails if it has ended
		<-ended
		if t.Failed() {
			t.Logf("the server said:\n%s", log.String())
		}
	})
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		if addr, err := os.ReadFile(addrFile); err == nil {
			return "http://" + strings.TrimSpace(string(addr)) + "/console/"
		}
		select {
		case err := <-ended:
			ended <- err
			t.Fatalf("the server ended: %v", err)
		case <-tick.C:
		}
	}
}

// command runs a command of pemba that asks the server of a console.
func command(t *testing.T, console string, args ...string) {
	t.Helper()
	server, _, _ := strings.Cut(strings.TrimPrefix(console, "http://"), "/")
	if out, err := exec.Command(pemba, append(args, "--addr", server)...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// A page is a tab of a new browser.
type page struct {
	t   *testing.T
	ctx context.Context
	url string
}

// open shows a console in a window of the given width.
func open(t *testing.T, url string, width int) *page {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		chromedp.WSURLReadTimeout(timeout))
	if path := os.Getenv("CHROMIUM"); path != "" {
		options = append(options, chromedp.ExecPath(path))
	}
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // as root, Chromium does not start with it
	}
	browser, stop := chromedp.NewExecAllocator(t.Context(), options...)
	t.Cleanup(stop)
	ctx, end := chromedp.NewContext(browser)
	t.Cleanup(end)
	p := &page{t: t, ctx: ctx, url: url}
	p.do(chromedp.EmulateViewport(int64(width), 800), chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, cdppage.AddScriptToEvaluateOnNewDocument, cdppage.AddScriptToEvaluateOnNewDocumentParams{Source: idleScript})
		return err
	}))
	p.visit("")
	return p
}

func (p *page) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	if err := chromedp.Do(p.ctx, steps...); err != nil {
		p.t.Fatal(err)
	}
}

// visit loads the page again with a fragment.
func (p *page) visit(fragment string) {
	p.t.Helper()
	p.do(chromedp.Navigate("about:blank"), chromedp.Navigate(p.url+fragment))
}

// press sends keys to what has the focus. chromedp.KeyEvent would enter the text of a key even
// if the page prevents it.
func (p *page) press(keys string) {
	p.t.Helper()
	p.do(chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		for _, r := range keys {
			events := kb.Encode(r)
			down, up := *events[0], *events[len(events)-1]
			if len(events) == 3 {
				down.Text, down.UnmodifiedText = events[1].Text, events[1].UnmodifiedText
			}
			for _, event := range []input.DispatchKeyEventParams{down, up} {
				if _, err := cdp.Call(ctx, t, input.DispatchKeyEvent, event); err != nil {
					return err
				}
			}
		}
		return nil
	}))
}

// tabTo presses Tab until the focus is visible on an element that selector matches and that
// contains text.
func (p *page) tabTo(selector, text string) {
	p.t.Helper()
	for range 100 {
		p.press(kb.Tab)
		if p.isTrue(fmt.Sprintf(`document.activeElement.matches(%q) && document.activeElement.textContent.includes(%q)`, selector, text)) {
			if !p.isTrue(`document.activeElement.matches(":focus-visible")`) {
				p.t.Errorf("the focus on %s %q is not visible", selector, text)
			}
			return
		}
	}
	p.t.Fatalf("Tab does not reach %s %q", selector, text)
}

// click clicks the first element that selector matches, once the page is idle.
func (p *page) click(selector string) {
	p.t.Helper()
	p.awaitTrue(fmt.Sprintf(`document.querySelector(%q)?.checkVisibility()`, selector))
	center, err := chromedp.Run(p.ctx, chromedp.Evaluate[[2]float64](fmt.Sprintf(`(() => {
		const e = document.querySelector(%q);
		e.scrollIntoView({ block: "center" });
		const [box] = e.getClientRects();
		return [box.x + box.width / 2, box.y + box.height / 2];
	})()`, selector)))
	if err != nil {
		p.t.Fatal(err)
	}
	p.do(chromedp.MouseClickXY(center[0], center[1]))
}

// replace edits the text of a field.
func (p *page) replace(selector, old, new string) {
	p.t.Helper()
	p.isTrue(fmt.Sprintf(`(() => {
		const field = document.querySelector(%q);
		field.focus();
		field.value = field.value.replace(%q, %q);
		return field.dispatchEvent(new Event("input"));
	})()`, selector, old, new))
}

// await waits until the page is idle and an element that selector matches contains text.
func (p *page) await(selector, text string) {
	p.t.Helper()
	p.awaitTrue(fmt.Sprintf(`[...document.querySelectorAll(%q)].some((e) => e.textContent.includes(%q))`, selector, text))
}

// awaitTrue waits until the page is idle and an expression is true.
func (p *page) awaitTrue(expression string) {
	p.t.Helper()
	if !p.isTrue(fmt.Sprintf(`awaitIdle(() => %s, %d)`, expression, timeout.Milliseconds())) {
		shown, _ := chromedp.Run(p.ctx, chromedp.Evaluate[string]("document.body.innerText"))
		p.t.Fatalf("timed out waiting for %s; the page has:\n%s", expression, shown)
	}
}

// isTrue returns the value of an expression, or that of its promise.
func (p *page) isTrue(expression string) bool {
	p.t.Helper()
	is, err := chromedp.Run(p.ctx, chromedp.Evaluate[bool](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		p.t.Fatal(err)
	}
	return is
}
