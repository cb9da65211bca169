// Command pinmodules prepares the Go modules for a release tag. Run it in the root of a clean clone, and commit the result.
//
// "go install" rejects a module with replace directives, so pinmodules moves the directives for our own modules from go.mod
// to go.work. It adds the modules' checksums to go.sum, because a build without the directives needs them. It also writes
// the modules to a file-based module proxy in bin/proxy, so that the release can be tested before it is tagged.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	"golang.org/x/mod/zip"
)

const (
	rootModule = "github.com/pemba-authz/pemba"
	proxyDir   = "bin/proxy"
)

// moduleDirs lists the directories of the modules. Each module requires all those before it.
var moduleDirs = []string{"tuple", "proto", "client", ""}

func main() {
	log.SetFlags(0)
	if err := pinAll(); err != nil {
		log.Fatalf("pin modules: %v", err)
	}
}

func pinAll() error {
	if info, err := os.Stat(".git"); err != nil || !info.IsDir() {
		return errors.New("run this in the root of a clone, and not in a linked worktree")
	}
	changes, err := run("git", "status", "--porcelain", "--untracked-files=no")
	if err != nil {
		return err
	}
	if changes != "" {
		return fmt.Errorf("the checksums cover all files, so commit these changes first:\n%s", changes)
	}
	version, err := requiredVersion()
	if err != nil {
		return err
	}

	var sums []string
	for i, dir := range moduleDirs {
		if err := pin(dir, version, moduleDirs[:i], sums); err != nil {
			return err
		}
		own, err := publish(dir, version)
		if err != nil {
			return err
		}
		sums = append(sums, own...)
	}
	fmt.Printf("Pinned the modules at %s, and wrote them to %s. Commit the staged files without any other change.\n", version, proxyDir)
	return nil
}

// requiredVersion returns the client module version that the root module requires. It parses go.mod instead
// of running "go list -m". After pinning, that command would query a module proxy, which may not have the
// version yet.
func requiredVersion() (string, error) {
	text, err := os.ReadFile("go.mod")
	if err != nil {
		return "", err
	}
	file, err := modfile.Parse("go.mod", text, nil)
	if err != nil {
		return "", err
	}
	for _, required := range file.Require {
		if required.Mod.Path == rootModule+"/client" {
			return required.Mod.Version, nil
		}
	}
	return "", fmt.Errorf("go.mod does not require %s/client", rootModule)
}

// pin makes the module in dir require the released versions of its sibling modules, and stages the changes in
// git. sums holds the siblings' go.sum lines.
func pin(dir, version string, siblings, sums []string) error {
	if len(siblings) == 0 {
		return nil
	}

	goMod, goSum := filepath.Join(dir, "go.mod"), filepath.Join(dir, "go.sum")
	for _, sibling := range siblings {
		name := path.Join(rootModule, sibling)
		if _, err := run("go", "mod", "edit", "-dropreplace", name, "-require", name+"@"+version, goMod); err != nil {
			return err
		}
		// This keeps the workspace usable until the tags are pushed.
		if _, err := run("go", "work", "edit", "-replace", name+"@"+version+"=./"+sibling, "go.work"); err != nil {
			return err
		}
	}

	text, err := os.ReadFile(goSum)
	if err != nil {
		return err
	}
	lines := slices.Clone(sums)
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, rootModule+"/") {
			lines = append(lines, line)
		}
	}
	slices.SortStableFunc(lines, func(a, b string) int { return strings.Compare(strings.Split(a, " ")[0], strings.Split(b, " ")[0]) })
	if err := os.WriteFile(goSum, []byte(strings.Join(lines, "")), 0o644); err != nil {
		return err
	}

	_, err = run("git", "add", goMod, goSum, "go.work")
	return err
}

// publish writes the staged files of the module in dir to the proxy, and returns the module's two go.sum lines.
func publish(dir, version string) ([]string, error) {
	m := module.Version{Path: path.Join(rootModule, dir), Version: version}
	tree, err := run("git", "write-tree")
	if err != nil {
		return nil, err
	}
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	if err := zip.CreateFromVCS(&archive, m, root, tree, dir); err != nil {
		return nil, err
	}
	goMod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
	if err != nil {
		return nil, err
	}

	base := filepath.Join(proxyDir, m.Path, "@v", version)
	err = errors.Join(
		os.MkdirAll(filepath.Dir(base), 0o755),
		os.WriteFile(filepath.Join(filepath.Dir(base), "list"), []byte(version+"\n"), 0o644),
		os.WriteFile(base+".info", fmt.Appendf(nil, `{"Version": %q}`, version), 0o644),
		os.WriteFile(base+".mod", goMod, 0o644),
		os.WriteFile(base+".zip", archive.Bytes(), 0o644),
	)
	if err != nil {
		return nil, err
	}

	zipSum, zipErr := dirhash.HashZip(base+".zip", dirhash.Hash1)
	modSum, modErr := dirhash.Hash1([]string{"go.mod"}, func(string) (io.ReadCloser, error) { return os.Open(base + ".mod") })
	name := m.Path + " " + version
	return []string{name + " " + zipSum + "\n", name + "/go.mod " + modSum + "\n"}, errors.Join(zipErr, modErr)
}

// run runs a program and returns its output without the final newline.
func run(program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w", cmd, err)
	}
	return strings.TrimSuffix(string(out), "\n"), nil
}
