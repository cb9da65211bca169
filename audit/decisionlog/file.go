package decisionlog

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/pemba-authz/pemba/internal/system"
)

// DefaultSize and MinSize are the default and the minimum for the size argument of Open, in bytes.
const (
	DefaultSize = 1 << 30
	MinSize     = 64 << 10
)

// Open returns a Log that appends to the named file. The caller must close the Log.
//
// When the file reaches size/2 bytes, it is renamed to name+".1" and a new file begins. A new file also
// begins if another program renames or removes the current one. Pipes and devices are never rotated.
//
// If the file does not exist, it is created with mode 0600. Each later file inherits the mode and group of
// the previous one.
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
		// Resolve symbolic links, so that rotation renames the file and not the link.
		r.name, err = filepath.EvalSymlinks(name)
	}
	if err != nil {
		r.close()
		return nil, err
	}
	return start(r, c, int(min(maxContextBytes, r.limit/2)), r.close), nil
}

// A rotatingFile is a log file that is rotated when it is full, but never in the middle of a line.
type rotatingFile struct {
	name string
	// limit is the maximum size of one file, in bytes.
	limit int64
	// file is nil if the next write must open the file.
	file *os.File
	// previous describes the file that was last written to. It is nil before the first write.
	previous fs.FileInfo
	// isCut is true if a failed write left the last line incomplete.
	isCut bool
}

// open opens or creates the file, and repairs an incomplete last line.
func (r *rotatingFile) open() (err error) {
	_, err = os.Stat(r.name)
	isNew := errors.Is(err, fs.ErrNotExist)
	r.file, err = os.OpenFile(r.name, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if isNew {
		r.inheritPermissions()
	}
	err = removeCutLine(r.file)
	if err != nil {
		r.close()
	}
	return err
}

// inheritPermissions gives a new file the mode and the group of its predecessor, if it has one.
func (r *rotatingFile) inheritPermissions() {
	if r.previous != nil {
		system.CopyPermissions(r.file, r.previous)
		return
	}
	system.InheritPermissions(r.file, r.name+".1")
}

func (r *rotatingFile) close() {
	if r.file != nil {
		r.file.Close()
		r.file = nil
	}
}

// removeCutLine removes an incomplete last line, such as a crash or a full disk can leave behind. Appending
// to such a line would make the log invalid. If the text does not look like the start of a log line,
// removeCutLine keeps it and adds a newline.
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

// Write writes lines, which must end with a newline, and rotates the file as needed.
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
	return errors.Is(err, fs.ErrNotExist) || (err == nil && !os.SameFile(open, named))
}

// writeOrRotate writes as many lines as fit into the file. If no line fits, it rotates the file.
func (r *rotatingFile) writeOrRotate(lines []byte) (int, error) {
	wasOpen := r.file != nil
	if !wasOpen {
		if err := r.open(); err != nil {
			return 0, err
		}
	}

	// Ask for the size each time, because another program may have truncated the file.
	info, err := r.file.Stat()
	if err != nil {
		return 0, err
	}
	r.previous = info
	if wasOpen && !r.isCut && r.isMoved(info) {
		r.close()
		return 0, nil
	}

	free := min(max(r.limit-info.Size(), 0), int64(len(lines)))
	end := bytes.LastIndexByte(lines[:free], '\n') + 1
	// No whole line fits. Write one anyway if it completes a partially written line, or if the file is empty.
	if end == 0 && (r.isCut || info.Size() == 0) {
		end = bytes.IndexByte(lines, '\n') + 1
	}
	if end == 0 {
		r.close()
		err := os.Rename(r.name, r.name+".1")
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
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
