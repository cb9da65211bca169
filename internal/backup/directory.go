package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

// directory is a Storage in the file system. Its files belong to their owner only, because they
// contain the cluster's secret.
type directory string

const (
	tempMarker     = ".unfinished"  // contained in the names of files that are being written
	abandonedAfter = 24 * time.Hour // since the last change of an unfinished archive: its process has crashed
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
	if err := write(f); err != nil {
		return err
	}
	if err := errors.Join(context.Cause(ctx), f.Sync()); err != nil { // now, so that little time passes between Lstat and the rename
		return err
	}
	// A hard link could not replace a file that appears now, but some shared file systems have none.
	if _, err := os.Lstat(d.Path(name)); !errors.Is(err, os.ErrNotExist) {
		return cmp.Or(err, errors.New("the file exists and is not overwritten"))
	}
	if err := system.CommitFile(f, d.Path(name)); err != nil {
		return err
	}
	return system.SyncDir(string(d))
}

// removeAbandoned removes what crashed processes have left. Otherwise, it would fill the disk in time.
func (d directory) removeAbandoned() {
	entries, _ := os.ReadDir(string(d)) // Create returns the error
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
			continue // removed since
		}
		if err != nil {
			return nil, err
		}
		out = append(out, File{e.Name(), info.Size()})
	}
	return out, nil
}

func (d directory) Remove(_ context.Context, name string) error { return os.Remove(d.Path(name)) }
