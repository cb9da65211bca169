package gc

import (
	"bytes"
	"os"
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

func TestMergePages_DoesNotGrowTheProcess(t *testing.T) {
	if setting, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled"); bytes.Contains(setting, []byte("[always]")) {
		t.Skip("this kernel merges pages by itself")
	}
	memory, err := unix.Mmap(-1, 0, 4*hugePageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Munmap(memory) })
	start := uintptr(unsafe.Pointer(&memory[0]))
	skipped := -start & (hugePageBytes - 1)
	full, partial := start+skipped, start+skipped+hugePageBytes
	for i := range 2 * hugePageBytes {
		memory[int(skipped)+i] = 1
	}
	// A merge of the second range would fill this hole.
	if err := unix.Madvise(memory[int(skipped)+hugePageBytes:][:os.Getpagesize()], unix.MADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(anonymousMappings(), func(m mapping) bool { return m.start <= full && partial < m.end }) {
		t.Fatalf("the mappings %x lack the test's memory at %x", anonymousMappings(), full)
	}
	pages := make([]byte, hugePageBytes/os.Getpagesize())
	if !isResident(full, pages) {
		t.Error("a range whose pages were all written does not count as resident, so it would never be merged")
	}
	mergePages()
	if isResident(partial, pages) {
		t.Error("a range with a hole is resident after the merge")
	}
	if memory[skipped] != 1 {
		t.Error("the merge has changed the memory")
	}
}
