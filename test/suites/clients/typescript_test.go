//go:build external

package clients

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// An npmProject runs the programs of testdata/typescript, where the Makefile has installed the built package.
type npmProject struct{ url string }

const npmProjectDir = "testdata/typescript"

func startNPMProject(t *testing.T) npmProject {
	node := process.StartNode(t, process.Pemba(t, "serve", "--data-dir", filepath.Join(t.TempDir(), "data"), "--load", npmProjectDir+"/policy.yaml"))
	return npmProject{"http://" + node.AwaitReady()}
}

// run runs a program to its end, and returns its output.
func (p npmProject) run(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = npmProjectDir
	cmd.Env = append(os.Environ(), "PEMBA_URL="+p.url, "PEMBA_BINARY="+process.Binary(t),
		"NODE_PATH="+harness.Must(filepath.Abs(npmProjectDir+"/node_modules")))
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
	return string(output)
}

// finish runs a program and requires that it prints "done". The exit status is not enough, because Node.js
// also exits successfully if a promise is never settled.
func (p npmProject) finish(t *testing.T, program string, args ...string) {
	t.Helper()
	if output := p.run(t, program, args...); !strings.Contains(output, "done") {
		t.Errorf("%s %s: got %q, want done", program, args, output)
	}
}

func TestTypeScript(t *testing.T) {
	t.Parallel()
	p := startNPMProject(t)
	t.Run("Behavior", func(t *testing.T) { p.run(t, "node", "behavior.mjs") })
	t.Run("JSON", func(t *testing.T) { p.run(t, "node", "json.mjs") })
	t.Run("RecentNode", func(t *testing.T) {
		node := recentProgram(t, "node")
		// The script creates tenants, so it needs a fresh server.
		startNPMProject(t).run(t, node, "behavior.mjs")
	})
	t.Run("CommonJS", func(t *testing.T) { p.finish(t, "node", "commonjs.cjs") })
	t.Run("OldNode", func(t *testing.T) {
		node := os.Getenv("OLD_NODE_BINARY")
		if node == "" {
			t.Skip("set OLD_NODE_BINARY to an early version of Node.js 20")
		}
		p.finish(t, node, "commonjs.cjs")
	})
	t.Run("Jest", func(t *testing.T) {
		p.finish(t, "node_modules/.bin/jest", "--testRegex", `\.jest\.cjs$`, "--testTimeout", "300000", "--cacheDirectory", t.TempDir(), "--no-watchman")
	})
	t.Run("NestJS", func(t *testing.T) {
		// NestJS 10 uses "commonjs", with which the compiler ignores the package's "exports". NestJS 11 uses
		// "nodenext".
		for _, module := range []string{"commonjs", "nodenext"} {
			out := t.TempDir()
			p.run(t, "node_modules/.bin/tsc", "nest.ts", "--outDir", out, "--module", module, "--target", "es2021", "--lib", "es2021", "--types", "node",
				"--strict", "--skipLibCheck", "--experimentalDecorators", "--emitDecoratorMetadata")
			p.finish(t, "node", filepath.Join(out, "nest.js"))
		}
	})
	t.Run("OpenTelemetry", func(t *testing.T) {
		p.finish(t, "node", "tracing.cjs", "injected")
		p.finish(t, "node", "tracing.cjs", "automatic")
	})
	t.Run("Workerd", p.testWorkerd)
}

// workerdConfig has no flag for compatibility with Node.js, and lets the worker reach the loopback address.
const workerdConfig = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "main", worker = (modules = [(name = "worker", esModule = embed "worker.js")], compatibilityDate = "2024-09-01")),
    (name = "internet", network = (allow = ["local"])),
  ],
  sockets = [(name = "http", address = "%s", http = (), service = "main")],
);`

func (p npmProject) testWorkerd(t *testing.T) {
	dir := t.TempDir()
	// Try the export conditions of a browser-only bundler, and then the conditions of Cloudflare's bundler.
	for _, conditions := range []string{"browser", "workerd,worker,browser"} {
		p.run(t, "node_modules/.bin/esbuild", "worker.mjs", "--bundle", "--format=esm", "--conditions="+conditions,
			fmt.Sprintf("--define:PEMBA_URL=%q", p.url), "--outfile="+filepath.Join(dir, "worker.js"))
	}
	addr := freeport.Addr()
	config := harness.WriteFile(t, filepath.Join(dir, "config.capnp"), fmt.Sprintf(workerdConfig, addr))
	workerd := strings.TrimSpace(p.run(t, "node", "--print", `require("workerd").default`))
	process.Start(t, exec.Command(workerd, "serve", config))
	worker := service{"http://" + addr}
	harness.Eventually(t, "workerd answers", func() bool {
		status, _ := worker.request(t, "", http.MethodGet, "/first")
		return status != 0
	})
	var visits sync.WaitGroup
	for i := range 30 {
		visits.Go(func() {
			name := fmt.Sprint("workerd-", i)
			// The result of ask has no spaces.
			if _, got := worker.request(t, "", http.MethodGet, "/"+name); got != "truefalse"+name+"RELATION_NOT_FOUND" {
				t.Errorf("%s: got %q, want the answers for this user", name, got)
			}
		})
	}
	visits.Wait()
}
