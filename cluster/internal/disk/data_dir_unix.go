//go:build unix

package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// lockFile opens and locks the named file. The lock is released when the file is closed or the process exits.
func lockFile(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		return f, nil
	}
	f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, ErrLocked
	}
	return nil, fmt.Errorf("lock %s: %w", name, err)
}

// FreeSpace returns the bytes available to this user, and the size of the file
// system.
func FreeSpace(path string) (free, size int64, err error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(path, &s); err != nil {
		return 0, 0, fmt.Errorf("statfs %s: %w", path, err)
	}
	return int64(s.Bavail) * int64(s.Bsize), int64(s.Blocks) * int64(s.Bsize), nil
}

// ChownLike changes the owner and group of all files in dir to match ownerDir. This lets an unprivileged node
// open files that were written by root.
//
// ChownLike does nothing unless the process runs as root. It ignores errors, because some file systems do not
// allow changes of ownership.
func ChownLike(ownerDir, dir string) {
	info, err := os.Stat(ownerDir)
	if err != nil || os.Geteuid() != 0 {
		return
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 {
		return
	}

	// os.Root keeps symbolic links from leading out of dir.
	root, err := os.OpenRoot(dir)
	if err != nil {
		return
	}
	defer root.Close()

	_ = fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || name == lostFound {
			return fs.SkipDir
		}
		_ = root.Lchown(name, int(owner.Uid), int(owner.Gid))
		return nil
	})
}
