//go:build !unix

package system

import (
	"io/fs"
	"os"
)

func copyGroup(*os.File, fs.FileInfo) error { return nil }

func isOwn(fs.FileInfo) bool { return true }
