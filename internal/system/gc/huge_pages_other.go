//go:build !linux

package gc

// keepPagesMerged does nothing, because only Linux lets a process ask for huge pages.
func keepPagesMerged() {}
