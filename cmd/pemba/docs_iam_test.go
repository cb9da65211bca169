//go:build unix

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
	"github.com/pemba-authz/pemba/test/harness"
)

// TestIAMDocs_TheirCodeIsTested checks that the code on the pages is the same as code that is compiled and run.
func TestIAMDocs_TheirCodeIsTested(t *testing.T) {
	const services, example = "../../docs/iam/services.md", "../../examples/documents/"
	for _, c := range []struct{ page, language, source string }{
		{services, "go", harness.ReadFile(t, example+"service.go")},
		{services, "python", harness.ReadFile(t, example+"can_read.py")},
	} {
		code := blocks(t, c.page, c.language)
		if len(code) == 0 {
			t.Errorf("%s has no block of %s", c.page, c.language)
		}
		for _, block := range code {
			if !strings.Contains(c.source, block) {
				t.Errorf("%s: this code runs nowhere:\n%s", c.page, block)
			}
		}
	}
}

func TestIAMDocs_FlagsAndVariablesExist(t *testing.T) {
	// The pages also use flags of curl and kubectl.
	flags, usages := map[string]bool{"help": true, "fail-with-body": true, "raw": true}, ""
	eachFlag(commands.Describe(), func(f *pflag.Flag) {
		flags[f.Name] = true
		usages += f.Usage + "\n"
	})
	for _, name := range []string{"start", "roles", "credentials", "sign-in", "services", "terraform", "operation"} {
		page := "../../docs/iam/" + name + ".md"
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range flagWord.FindAllSubmatch(text, -1) {
			if name := string(m[1]); !flags[name] {
				t.Errorf("%s: there is no --%s", page, name)
			}
		}
		for _, name := range variableWord.FindAllString(string(text), -1) {
			if !strings.Contains(usages, "$"+name) {
				t.Errorf("%s: there is no %s", page, name)
			}
		}
	}
}

// An iamServer is a server that serves the IAM and requires keys.
type iamServer struct {
	testNode
	key string
}

// startIAM starts an iamServer, and returns the directory that holds its files.
func startIAM(t *testing.T, flags ...string) (s iamServer, dir string) {
	t.Helper()
	dir = t.TempDir()
	master, keys := filepath.Join(dir, "master.key"), filepath.Join(dir, "keys.txt")
	_, text, _ := pemba("", "iam", "master-key")
	harness.WriteFile(t, master, text)
	_, key, _ := pemba("", "key", "create", "service", "--keys-file", keys)
	return iamServer{startServe(t, append(flags, "--iam-master-key-file", master, "--keys-file", keys)...), strings.TrimSpace(key)}, dir
}

// iamOutput runs "pemba iam" and returns its output. The command must succeed.
func iamOutput(t *testing.T, s iamServer, args ...string) string {
	t.Helper()
	status, out, stderr := pemba("", append(append([]string{"iam"}, args...), "--addr", s.addr)...)
	if status != 0 {
		t.Fatalf("pemba iam %s: %s", strings.Join(args, " "), stderr)
	}
	return strings.TrimSpace(out)
}
