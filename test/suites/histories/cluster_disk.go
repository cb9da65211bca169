//go:build linux

package histories

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"unsafe"
)

// This file gives a node its own disk: an ext4 image that is mounted only in the node's mount
// namespace. A test can fill the disk, or shut it down to simulate a power loss. After a shutdown,
// synced data survives and other data may be lost.

// image returns the path of the file that contains n's disk.
func (n *node) image() string { return filepath.Join(n.dir, "disk.img") }

// makeDisk creates and mounts a disk of the given size for n.
func (n *node) makeDisk(bytes int64) error {
	f, err := os.Create(n.image())
	if err != nil {
		return err
	}
	err = f.Truncate(bytes)
	f.Close()
	if err != nil {
		return err
	}
	if out, err := exec.Command("mkfs.ext4", "-q", "-F", n.image()).CombinedOutput(); err != nil {
		return fmt.Errorf("make a disk: %w: %s", err, out)
	}
	return n.mount()
}

func (n *node) mount() error { return n.sandbox.run("mount -o loop " + n.image() + " " + n.disk()) }

// fsShutdown is the Linux ioctl EXT4_IOC_SHUTDOWN. With the flag shutdownNoJournal, it stops a file
// system without flushing data or the journal.
const (
	fsShutdown        = 0x8004587d
	shutdownNoJournal = uint32(2)
)

// breakDisk makes every access to n's disk fail with an I/O error, except reads that
// the kernel has cached.
func (n *node) breakDisk() error {
	n.wasCorrupt.Store(true)
	f, err := os.Open(n.sandbox.path(n.disk()))
	if err != nil {
		return err
	}
	defer f.Close()
	mode := shutdownNoJournal
	if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, f.Fd(), fsShutdown, uintptr(unsafe.Pointer(&mode))); errno != 0 {
		return fmt.Errorf("shut %s down: %w", n.disk(), errno)
	}
	return nil
}

// repairDisk mounts n's disk again after breakDisk. The node's process must have ended.
func (n *node) repairDisk() error {
	if err := n.sandbox.run("umount " + n.disk()); err != nil {
		return err
	}
	if err := n.mount(); err != nil {
		return err
	}
	// The simulated power loss may have brought back a deleted filler file.
	return n.removeFiller()
}

// fillerFile returns the path of the file that is used to fill up the disk.
func (n *node) fillerFile() string { return n.sandbox.path(filepath.Join(n.disk(), "filler")) }

// removeFiller undoes n.fill. It does nothing if the disk was not filled.
func (n *node) removeFiller() error {
	if err := os.Remove(n.fillerFile()); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// fill writes a file that takes up all free space on n's disk.
func (n *node) fill() error {
	f, err := os.Create(n.fillerFile())
	if err != nil {
		return err
	}
	defer f.Close()
	block := make([]byte, 1<<20)
	for err == nil {
		_, err = f.Write(block)
	}
	if errors.Is(err, syscall.ENOSPC) {
		return nil
	}
	return err
}

// canMount returns an error if this process cannot give nodes their own disks. The first call finds out by
// mounting a small disk.
var canMount = sync.OnceValue(func() error {
	if err := canUnshare(); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "pemba-histories-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	s, err := newSandbox("", syscall.CLONE_NEWNS)
	if err != nil {
		return err
	}
	defer s.close()
	n := &node{sandbox: s, dir: dir}
	if err := os.Mkdir(n.disk(), 0o700); err != nil {
		return err
	}
	if err := n.makeDisk(16 << 20); err != nil {
		return fmt.Errorf("separate disks: %w", err)
	}
	return s.run("umount " + n.disk())
})
