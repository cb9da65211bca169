//go:build linux

package histories

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

// A program is a built pemba binary.
type program struct {
	path   string
	faulty bool // built with the tag "faults"
}

// builder builds pemba with and without fault hooks, at most once each.
type builder struct {
	mu    sync.Mutex
	dir   string          // temporary directory of the binaries; empty before the first build
	built map[bool]string // maps the argument of build to the path of the binary
}

var builds builder

// build returns the program, with or without hooks for faults. PEMBA_BINARY may name one without hooks.
func (b *builder) build(faulty bool) (program, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if path := b.built[faulty]; path != "" {
		return program{path, faulty}, nil
	}
	if path := os.Getenv("PEMBA_BINARY"); path != "" && !faulty {
		return program{path, faulty}, nil
	}
	if b.dir == "" {
		dir, err := os.MkdirTemp("", "pemba-histories-*")
		if err != nil {
			return program{}, err
		}
		b.dir = dir
		b.built = map[bool]string{}
	}
	path := filepath.Join(b.dir, fmt.Sprintf("pemba-%v", faulty))
	// Leaving out debug information halves the time to link.
	args := []string{"build", "-ldflags", "-s -w", "-o", path}
	if faulty {
		args = append(args, "-tags", "faults")
	}
	cmd := exec.Command("go", append(args, "github.com/pemba-authz/pemba/cmd/pemba")...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return program{}, fmt.Errorf("build the program: %w\n%s", err, out)
	}
	b.built[faulty] = path
	return program{path, faulty}, nil
}

// remove deletes the built binaries.
func (b *builder) remove() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.dir != "" {
		_ = os.RemoveAll(b.dir)
		b.dir, b.built = "", nil
	}
}
