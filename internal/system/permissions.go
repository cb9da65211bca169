package system

import (
	"io/fs"
	"os"
)

// CopyPermissions gives f, a new file that only its owner may read, the mode and the group of the file
// that it succeeds. If the process may not assign that group, the group of f gets no permissions. Errors
// leave f private. They are ignored, because some file systems have no permissions.
func CopyPermissions(f *os.File, old fs.FileInfo) {
	mode := old.Mode().Perm()
	if copyGroup(f, old) != nil {
		mode &^= 0o070
	}
	_ = f.Chmod(mode)
}

// InheritPermissions calls CopyPermissions if predecessor names a regular file of this user. Otherwise f
// stays private, so that whoever can create a file in its directory cannot open f to readers.
func InheritPermissions(f *os.File, predecessor string) {
	old, err := os.Lstat(predecessor)
	if err == nil && old.Mode().IsRegular() && isOwn(old) {
		CopyPermissions(f, old)
	}
}
