package gc

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A check reads a few dozen words that are scattered over the heap. With pages of 4 KiB, most of these reads also
// miss the processor's cache of address translations. So the node asks Linux to merge pages into huge ones.
//
// It merges only ranges that are completely resident, so the process does not grow. And it does so in the
// background: with MADV_HUGEPAGE, a request's page fault could have to wait while the kernel compacts memory.

const (
	hugePageBytes = 2 << 20
	// minHugeHeap is the live heap, in bytes, below which huge pages gain too little.
	minHugeHeap = 32 << 20
	// mergeInterval is the pause between two passes over the heap. A range that is already merged costs microseconds.
	mergeInterval = 10 * time.Second
)

// keepPagesMerged runs for the life of the process. It returns at once if the settings forbid huge pages.
func keepPagesMerged() {
	setting, err := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled")
	if err != nil || strings.Contains(string(setting), "[never]") || strings.Contains(os.Getenv("GODEBUG"), "disablethp=1") {
		return
	}
	for {
		time.Sleep(mergeInterval)
		if readMemory().live >= minHugeHeap {
			mergePages()
		}
	}
}

// mergePages merges the resident parts of the process's anonymous memory. It uses at most half of a processor,
// and stops if the kernel has no huge page left.
func mergePages() {
	resident := make([]byte, hugePageBytes/os.Getpagesize())
	for _, m := range anonymousMappings() {
		for at := (m.start + hugePageBytes - 1) &^ (hugePageBytes - 1); at+hugePageBytes <= m.end; at += hugePageBytes {
			if !isResident(at, resident) {
				continue
			}
			began := time.Now()
			_, _, errno := unix.Syscall(unix.SYS_MADVISE, at, hugePageBytes, unix.MADV_COLLAPSE)
			if errno == unix.ENOMEM || errno == unix.EBUSY {
				return
			}
			// Other errors concern one range, or a kernel before 6.1. They only cost speed.
			if took := time.Since(began); took > 100*time.Microsecond {
				time.Sleep(took)
			}
		}
	}
}

// isResident reports whether all pages of the huge page at an address are in memory. pages has a byte for each.
func isResident(at uintptr, pages []byte) bool {
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, at, hugePageBytes, uintptr(unsafe.Pointer(&pages[0])))
	return errno == 0 && !slices.ContainsFunc(pages, func(state byte) bool { return state&1 == 0 })
}

type mapping struct{ start, end uintptr }

// anonymousMappings returns the private, writable mappings that belong to no file. It returns none if /proc is missing.
func anonymousMappings() []mapping {
	text, _ := os.ReadFile("/proc/self/maps")
	var found []mapping
	for line := range strings.Lines(string(text)) {
		var m mapping
		var permissions, offset, device string
		var inode uint64
		_, err := fmt.Sscanf(line, "%x-%x %s %s %s %d", &m.start, &m.end, &permissions, &offset, &device, &inode)
		if err == nil && permissions == "rw-p" && inode == 0 {
			found = append(found, m)
		}
	}
	return found
}
