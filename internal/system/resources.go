package system

import (
	"errors"
	"syscall"
)

// IsOutOfResources reports whether a file operation has failed for lack of file descriptors or memory.
// Such an error says nothing about the file.
func IsOutOfResources(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}
