package decisionlog

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// The default and the minimum of the size of a log on disk, in bytes.
const (
	DefaultSize = 1 << 30
	MinSize     = 64 << 10
)

// Open returns a Log that appends to a file with mode 0600. At half of size, the file replaces
// name+".1" and a new one begins. A new one also begins if another program renames or removes the
// file. A pipe or a device is used as it is. The caller closes the Log.
func Open(name string, size int64, c Config) (*Log, error) {
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		f, err := os.OpenFile(name, os.O_RDWR, 0) // O_WRONLY would wait for the reader of a pipe
		if err != nil {
			return nil, err
		}
		return start(f, c, maxContextBytes, func() { f.Close() }), nil
	}
	r := &rotatingFile{name: name, limit: size / 2}
	err := r.open()
	if err == nil {
		r.name, err = filepath.EvalSymlinks(name) // rotation must not move a link
	}
	if err != nil {
		r.close()
		return nil, err
	}
	return start(r, c, int(min(maxContextBytes, size/4)), r.close), nil
}

// A rotatingFile starts a new file between two lines.
type rotatingFile struct {
	name  string
	limit int64    // of one file, in bytes
	file  *os.File // nil = the next write opens it
	isCut bool     // the file ends within a line
}

func (r *rotatingFile) open() (err error) {
	if r.file, err = os.OpenFile(r.name, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600); err != nil {
		return err
	}
	if err = errors.Join(r.file.Chmod(0o600), removeCutLine(r.file)); err != nil {
		r.close()
	}
	return err
}

func (r *rotatingFile) close() {
	if r.file != nil {
		r.file.Close()
		r.file = nil
	}
}

// removeCutLine removes a last line that a crash or a full disk has cut. It would be an invalid line
// in the middle of the file. Other text is kept.
func removeCutLine(f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	tail := make([]byte, min(info.Size(), MaxLine))
	if _, err := f.ReadAt(tail, info.Size()-int64(len(tail))); err != nil {
		return err
	}
	switch cut := string(tail[bytes.LastIndexByte(tail, '\n')+1:]); {
	case cut == "":
		return nil
	case strings.HasPrefix(cut, lineStart) || strings.HasPrefix(lineStart, cut):
		return f.Truncate(info.Size() - int64(len(cut)))
	}
	_, err = f.WriteString("\n")
	return err
}

// Write takes text that ends with a newline.
func (r *rotatingFile) Write(lines []byte) (written int, err error) {
	for written < len(lines) && err == nil {
		var n int
		n, err = r.writeOrRotate(lines[written:])
		written += n
	}
	return written, err
}

// isMoved reports whether another program has renamed or removed the open file.
func (r *rotatingFile) isMoved(open fs.FileInfo) bool {
	named, err := os.Stat(r.name)
	return errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(open, named)
}

// writeOrRotate writes the lines that fit into the file. If none does, it rotates the file.
func (r *rotatingFile) writeOrRotate(lines []byte) (int, error) {
	wasOpen := r.file != nil
	if !wasOpen {
		if err := r.open(); err != nil {
			return 0, err
		}
	}
	info, err := r.file.Stat() // another program may have truncated it
	if err != nil {
		return 0, err
	}
	if wasOpen && !r.isCut && r.isMoved(info) {
		r.close()
		return 0, nil
	}
	room := min(max(r.limit-info.Size(), 0), int64(len(lines)))
	end := bytes.LastIndexByte(lines[:room], '\n') + 1
	if end == 0 && (r.isCut || info.Size() == 0) {
		end = bytes.IndexByte(lines, '\n') + 1
	}
	if end == 0 {
		r.close()
		if err := os.Rename(r.name, r.name+".1"); !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
		return 0, nil
	}
	n, err := r.file.Write(lines[:end])
	if n > 0 {
		r.isCut = lines[n-1] != '\n'
	}
	return n, err
}
