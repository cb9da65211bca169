package gc

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A check reads a few dozen words that are scattered over the heap. With 4 KiB pages, most of these reads
// also miss the TLB. So the node asks Linux to merge its pages into huge pages.
//
// It merges only ranges that are completely resident, so the process does not grow. It merges them slowly in
// the background instead of using MADV_HUGEPAGE, with which a request's page fault could block while the
// kernel compacts memory.

const (
	hugePageBytes = 2 << 20
	// minHugeHeap is the size of the live heap, in bytes, below which huge pages are not worth using.
	minHugeHeap = 32 << 20
	// mergeInterval is the delay between two passes over the heap. Revisiting a range that is already merged
	// takes only microseconds.
	mergeInterval = 10 * time.Second
	// sleepFactor is the ratio of sleep time to work time during a pass. Merging is throttled because page
	// faults block while the kernel copies a range. On a virtual machine, one copy can take several
	// milliseconds.
	sleepFactor = 19
	// minWork is how long a pass works before it sleeps.
	minWork = 200 * time.Microsecond
)

// keepPagesMerged periodically merges the heap into huge pages, for the life of the process. It returns
// immediately if huge pages are unavailable or disabled.
func keepPagesMerged() {
	// A missing file reads as empty, which canMerge rejects.
	enabled, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled")
	size, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size")
	// Kernels before 6.1 reject MADV_COLLAPSE even for an empty range.
	if !canMerge(string(enabled), string(size), os.Getenv("GODEBUG")) || advise(0, 0, unix.MADV_COLLAPSE) != 0 {
		return
	}
	m := merger{merged: map[uintptr]bool{}}
	for {
		time.Sleep(mergeInterval)
		if readMemory().live >= minHugeHeap || len(m.merged) > 0 {
			m.pass(anonymousMappings())
		}
	}
}

// canMerge reports whether the kernel's settings and GODEBUG allow huge pages of hugePageBytes.
func canMerge(enabled, size, godebug string) bool {
	isEnabled := strings.Contains(enabled, "[always]") || strings.Contains(enabled, "[madvise]")
	return isEnabled && strings.TrimSpace(size) == strconv.Itoa(hugePageBytes) && !strings.Contains(godebug, "disablethp=1")
}

// A merger merges ranges of hugePageBytes into huge pages, and splits them again. It is not safe for concurrent use.
type merger struct {
	// merged holds the addresses of the ranges that were huge pages at the last pass.
	merged map[uintptr]bool
}

// pass merges fully resident address ranges into huge pages, until the kernel runs out of huge pages.
//
// It also splits any huge page that Go has partly returned to the system. Without the split, the returned
// memory would count against the container until the kernel came under memory pressure.
func (m *merger) pass(mappings []mapping) {
	pages := make([]byte, hugePageBytes/os.Getpagesize())
	hasHugePages := true
	began := time.Now()
	for _, mapped := range mappings {
		for at := (mapped.start + hugePageBytes - 1) &^ (hugePageBytes - 1); at+hugePageBytes <= mapped.end; at += hugePageBytes {
			isFull := isResident(at, pages)
			if isFull && hasHugePages {
				// ENOMEM and EBUSY end the merging for this pass. Other errors affect only this range, and
				// are harmless.
				errno := advise(at, hugePageBytes, unix.MADV_COLLAPSE)
				hasHugePages = errno != unix.ENOMEM && errno != unix.EBUSY
				if errno == 0 {
					m.merged[at] = true
				}
			} else if !isFull && m.merged[at] {
				// MADV_COLD keeps the contents, and splits a huge page that is only partly mapped. If it fails, the
				// kernel still splits the page when it needs the memory.
				_ = advise(at, hugePageBytes, unix.MADV_COLD)
				delete(m.merged, at)
			}
			if worked := time.Since(began); worked > minWork {
				time.Sleep(min(sleepFactor*worked, mergeInterval))
				began = time.Now()
			}
		}
	}
}

// advise calls madvise. Unlike unix.Madvise, it takes an address instead of a slice.
func advise(at, length, advice uintptr) unix.Errno {
	_, _, errno := unix.Syscall(unix.SYS_MADVISE, at, length, advice)
	return errno
}

// isResident reports whether the huge-page-sized range at the given address is entirely in memory. The slice
// is a scratch buffer, with one byte for each regular page.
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
