//go:build external

package modules

import (
	"bytes"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

const (
	root       = "../.."
	modulePath = "github.com/pemba-authz/pemba"
)

// A source is a file of the repository, named relative to its module.
type source struct{ dir, name string }

func (s source) Path() string                 { return s.name }
func (s source) Lstat() (os.FileInfo, error)  { return os.Lstat(filepath.Join(s.dir, s.name)) }
func (s source) Open() (io.ReadCloser, error) { return os.Open(filepath.Join(s.dir, s.name)) }

// sourcesOf returns the files below dir, without those that the make targets have written.
func sourcesOf(t *testing.T, dir string) (files []zip.File) {
	harness.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !entry.IsDir():
			files = append(files, source{dir, name})
		case slices.Contains([]string{".git", "bin", "dist", "node_modules", "pemba-data", "pemba-cluster"}, entry.Name()):
			return fs.SkipDir
		}
		return nil
	}))
	return files
}

// publish writes the four modules into a module proxy in a folder, at the version at which they require each other.
func publish(t *testing.T) (proxy, version string) {
	proxy = t.TempDir()
	for _, required := range readModule(t, root).Require {
		if required.Mod.Path == modulePath+"/client" {
			version = required.Mod.Version
		}
	}
	for _, dir := range []string{".", "client", "proto", "tuple"} {
		m := module.Version{Path: path.Join(modulePath, dir), Version: version}
		var archive bytes.Buffer
		harness.NoError(t, zip.Create(&archive, m, sourcesOf(t, filepath.Join(root, dir))))
		versions := filepath.Join(proxy, m.Path, "@v")
		harness.NoError(t, os.MkdirAll(versions, 0o755))
		harness.WriteFile(t, filepath.Join(versions, "list"), version+"\n")
		harness.WriteFile(t, filepath.Join(versions, version+".info"), `{"Version": "`+version+`"}`)
		harness.WriteFile(t, filepath.Join(versions, version+".mod"), harness.ReadFile(t, filepath.Join(root, dir, "go.mod")))
		harness.WriteFile(t, filepath.Join(versions, version+".zip"), archive.String())
	}
	return proxy, version
}

func readModule(t *testing.T, dir string) *modfile.File {
	name := filepath.Join(dir, "go.mod")
	return harness.Must(modfile.Parse(name, []byte(harness.ReadFile(t, name)), nil))
}

const application = `package main

import (
	"fmt"

	"github.com/pemba-authz/pemba/client"
	_ "github.com/pemba-authz/pemba/client/bulk"
	_ "github.com/pemba-authz/pemba/client/sigv4"
)

func main() {
	_, err := client.Dial(client.Config{Addrs: []string{"127.0.0.1:1"}})
	fmt.Println(err)
}
`

func TestModules_WorkAtATag(t *testing.T) {
	proxy, version := publish(t)
	setting := func(name string) string { return process.Run(t, exec.Command("go", "env", name)) }
	// The cache of modules is a new one, so that the machine's cache never holds an unreleased version. The
	// machine's cache serves as a second proxy.
	dir := t.TempDir()
	env := append(os.Environ(), "GOMODCACHE="+t.TempDir(), "GOBIN="+dir, "GOSUMDB=off", "GOFLAGS=-modcacherw "+setting("GOFLAGS"),
		"GOPROXY=file://"+proxy+",file://"+setting("GOMODCACHE")+"/cache/download,"+setting("GOPROXY"))
	run := func(t *testing.T, program string, args ...string) string {
		cmd := exec.Command(program, args...)
		cmd.Dir, cmd.Env = dir, env
		return process.Run(t, cmd)
	}

	t.Run("go install", func(t *testing.T) {
		run(t, "go", "install", "-ldflags=-s -w", modulePath+"/cmd/pemba@"+version)
		if got := run(t, filepath.Join(dir, "pemba"), "version"); !strings.Contains(got, version) {
			t.Errorf("got the version %q, want %s", got, version)
		}
	})

	t.Run("go get", func(t *testing.T) {
		harness.WriteFile(t, filepath.Join(dir, "main.go"), application)
		run(t, "go", "mod", "init", "example.com/application")
		run(t, "go", "get", modulePath+"/client@"+version)
		if got := run(t, "go", "run", "-mod=mod", "."); !strings.HasSuffix(got, "<nil>") {
			t.Errorf("the application printed %q, want no error", got)
		}
		// Go raises an application's dependency to the version that any of these modules requires.
		for _, library := range []string{"client", "proto", "tuple"} {
			for _, required := range readModule(t, filepath.Join(root, library)).Require {
				isAllowed := func(prefix string) bool { return strings.HasPrefix(required.Mod.Path, prefix) }
				if !slices.ContainsFunc(clientDependencies, isAllowed) {
					t.Errorf("%s/go.mod requires %s, which every application would inherit", library, required.Mod.Path)
				}
			}
		}
		if modules := run(t, "go", "list", "-m", "all"); strings.Contains(modules, modulePath+" ") {
			t.Errorf("the application depends on the server's module:\n%s", modules)
		}
	})
}

// clientDependencies has the prefixes of the modules that the client may require. All but vtprotobuf come with gRPC.
var clientDependencies = []string{modulePath + "/", "google.golang.org/", "golang.org/x/", "github.com/google/go-cmp", "github.com/planetscale/vtprotobuf"}
