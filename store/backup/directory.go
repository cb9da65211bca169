package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

// A directory is a Storage in the local file system. Archives contain the cluster's secret, so the first
// archive is readable only by its owner. Later archives inherit the file mode and group of the previous
// archive.
type directory string

const (
	// tempMarker is part of the name of each file that is still being written.
	tempMarker = ".unfinished"
	// abandonedAfter is how long an unfinished file may go unmodified before we assume that its writer has
	// crashed.
	abandonedAfter = 24 * time.Hour
)

func (d directory) Path(name string) string { return filepath.Join(string(d), name) }

func (d directory) Create(ctx context.Context, name string, write func(io.Writer) error) (err error) {
	d.removeAbandoned()
	f, err := os.CreateTemp(string(d), "."+name+tempMarker+"*")
	if err != nil {
		return fmt.Errorf("write %s: %w", d.Path(name), err)
	}
	defer func() {
		f.Close()
		_ = os.Remove(f.Name())
		if err != nil {
			err = fmt.Errorf("write %s: %w", d.Path(name), err)
		}
	}()

	system.InheritPermissions(f, d.predecessorOf(name))
	if err := write(f); err != nil {
		return err
	}
	// Sync first, so that little time passes between the Lstat below and the rename.
	if err := errors.Join(context.Cause(ctx), f.Sync()); err != nil {
		return err
	}

	// A file that appears between Lstat and the rename is overwritten. A hard link would avoid that
	// race, but some shared file systems do not support hard links.
	if _, err := os.Lstat(d.Path(name)); !errors.Is(err, os.ErrNotExist) {
		return cmp.Or(err, errors.New("the file exists and is not overwritten"))
	}
	if err := system.CommitFile(f, d.Path(name)); err != nil {
		return err
	}
	return system.SyncDir(string(d))
}

// nameStamp matches the time and the revision in the name of an archive.
var nameStamp = regexp.MustCompile(`\d{8}T\d{6}Z-\d{20}`)

// predecessorOf returns the path of the archive whose permissions a new archive should inherit, or "" if
// there is none. It chooses the newest archive of the same cluster or tenant. Inheriting from any other
// archive could let the readers of a tenant's backup see the cluster's secret.
func (d directory) predecessorOf(name string) (path string) {
	entries, _ := os.ReadDir(string(d)) // Create reports an unusable directory.
	for _, e := range entries {
		if nameStamp.ReplaceAllString(e.Name(), "") == nameStamp.ReplaceAllString(name, "") {
			path = d.Path(e.Name())
		}
	}
	return path
}

// removeAbandoned removes the unfinished files of crashed processes, which would eventually fill the disk.
func (d directory) removeAbandoned() {
	entries, _ := os.ReadDir(string(d)) // Create reports an unusable directory.
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), "."+namePrefix) || !strings.Contains(e.Name(), tempMarker) {
			continue
		}
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			_ = os.Remove(d.Path(e.Name())) // the next backup tries again
		}
	}
}

func (d directory) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	f, err := os.Open(d.Path(name))
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err == nil && info.IsDir() {
		f.Close()
		return nil, fmt.Errorf("%s is a directory; use one of its archives, which \"pemba backup list\" prints", d.Path(name))
	}
	return &openFile{f, ctx}, nil
}

// An openFile is a file whose reads fail once ctx has ended.
type openFile struct {
	*os.File
	ctx context.Context
}

func (f *openFile) Read(p []byte) (int, error) {
	if err := context.Cause(f.ctx); err != nil {
		return 0, err
	}
	return f.File.Read(p)
}

func (d directory) List(context.Context) ([]File, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, err
	}

	var out []File
	for _, e := range entries {
		if !e.Type().IsRegular() || strings.Contains(e.Name(), tempMarker) {
			continue
		}

		info, err := e.Info()
		if errors.Is(err, os.ErrNotExist) {
			continue // The file was removed after ReadDir.
		}
		if err != nil {
			return nil, err
		}
		out = append(out, File{Name: e.Name(), Size: info.Size()})
	}
	return out, nil
}

func (d directory) Remove(_ context.Context, name string) error { return os.Remove(d.Path(name)) }
