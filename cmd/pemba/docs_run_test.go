//go:build unix

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/freeport"
)

// mark separates the outputs of two commands.
const mark = "== the next command =="

// defaultAddr is the address that servers and clients use if no flag names one.
const defaultAddr = "127.0.0.1:50051"

// runAll runs the commands in one shell, in a directory that holds the examples, and returns the output
// of each. addr replaces the default address. If it is empty, a free address is used. Processes that the
// commands leave running end with the test.
func runAll(t *testing.T, commands []docCommand, addr string) []string {
	t.Helper()
	ports := movePorts(commands)
	if addr == "" {
		addr = ports.toTest(defaultAddr)
	}
	module, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	var script strings.Builder
	// Without -vet=off, "go test" would spend a minute on analyzing all dependencies.
	fmt.Fprintf(&script, `go() (cd '%s' && GOFLAGS="$(command go env GOFLAGS) -vet=off" command go "$@")`+"\n", module)
	if runsProgram(commands, "pemba config init") {
		// The variable would override the addresses in the configuration files.
		script.WriteString("unset PEMBA_LISTEN\n")
	}
	for i, c := range commands {
		script.WriteString(ports.toTest(c.inScript(i)) + "\nprintf '%s\\n' '" + mark + "'\n")
	}
	printed := strings.Split(ports.toPage(shell(t, script.String(), addr)), mark+"\n")
	if len(printed) != len(commands)+1 {
		t.Fatalf("%d commands, output of %d:\n%s", len(commands), len(printed)-1, strings.Join(printed, ""))
	}
	return printed[:len(commands)]
}

// inScript returns the shell code for the command with index i. If the command ends with "&", the script
// waits until it has printed as many lines as the page shows.
func (c docCommand) inScript(i int) string {
	command, inBackground := strings.CutSuffix(c.command, "&")
	if !inBackground || len(c.prints) == 0 {
		return c.command
	}
	out := fmt.Sprintf("%d.out", i)
	return fmt.Sprintf(": >%s; { %s; } >%[1]s 2>%[1]s.log & until [ $(wc -l <%[1]s) -ge %[3]d ]; do sleep 0.02; done; cat %[1]s", out, command, len(c.prints))
}

// shell runs a script and returns what it prints.
func shell(t *testing.T, script, addr string) string {
	t.Helper()
	// The timeout is long, because a machine that runs tests can be very busy.
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	sh := exec.CommandContext(ctx, "sh", "-c", script)
	sh.Dir = besideExamples(t)
	// The default timeout of 10 seconds is too short for three nodes that restart on a busy machine.
	sh.Env = append(os.Environ(), "PEMBA_ADDR="+addr, "PEMBA_LISTEN="+addr, "PEMBA_TIMEOUT=1m", "CURL_HOME="+sh.Dir)
	sh.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	sh.Cancel = func() error { return syscall.Kill(-sh.Process.Pid, syscall.SIGKILL) }
	sh.WaitDelay = time.Second
	var out bytes.Buffer
	sh.Stdout, sh.Stderr = &out, &out
	err := sh.Run()
	t.Cleanup(func() {
		_ = syscall.Kill(-sh.Process.Pid, syscall.SIGKILL)
		if t.Failed() {
			t.Log(logsIn(sh.Dir))
		}
	})
	if err != nil {
		t.Fatalf("%v; it said:\n%s", err, out.String())
	}
	return out.String()
}

// besideExamples returns a directory that looks like the root of the repository, in which a page may
// create files. It has a configuration that makes curl as quiet as it is on a terminal.
func besideExamples(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	examples, err := filepath.Abs("../../examples")
	if err == nil {
		err = os.Symlink(examples, filepath.Join(dir, "examples"))
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, ".curlrc"), []byte("no-progress-meter\n"), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// logsIn returns the logs of the servers that a page has started.
func logsIn(dir string) string {
	var all strings.Builder
	names, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	for _, name := range names {
		text, _ := os.ReadFile(name)
		fmt.Fprintf(&all, "== %s\n%s", filepath.Base(name), text)
	}
	return all.String()
}

// loopback matches a loopback address on a page. It captures the port without its last digit, which may
// be a shell variable.
var loopback = regexp.MustCompile(`127\.0\.0\.1:(\d{3,4})[\d$]`)

// A portMap maps the ports that a page names to free ports, because the page's own may be in use. It
// maps blocks of ten ports, so its keys and values lack the last digit.
type portMap map[string]string

func movePorts(commands []docCommand) portMap {
	m := portMap{}
	for _, c := range append(commands, docCommand{command: defaultAddr}) {
		for _, found := range loopback.FindAllStringSubmatch(c.command, -1) {
			if m[found[1]] == "" {
				m[found[1]] = strconv.Itoa(freeport.Ten() / 10)
			}
		}
	}
	return m
}

// toTest replaces the page's ports in text with the test's ports.
func (m portMap) toTest(text string) string {
	return loopback.ReplaceAllStringFunc(text, func(addr string) string {
		tens := loopback.FindStringSubmatch(addr)[1]
		return "127.0.0.1:" + m[tens] + addr[len(addr)-1:]
	})
}

// toPage replaces the test's ports in text with the page's ports.
func (m portMap) toPage(text string) string {
	for page, here := range m {
		text = regexp.MustCompile(`127\.0\.0\.1:`+here+`(\d)`).ReplaceAllString(text, "127.0.0.1:"+page+"$1")
	}
	return text
}

// runsProgram reports whether one of the commands runs the program.
func runsProgram(commands []docCommand, program string) bool {
	return slices.ContainsFunc(commands, func(c docCommand) bool { return strings.Contains(c.command, program+" ") })
}

func isMissing(program string) bool {
	_, err := exec.LookPath(program)
	return err != nil
}
