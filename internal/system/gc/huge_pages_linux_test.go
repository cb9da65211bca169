package gc

import (
	"bytes"
	"os"
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

func TestMerger_DoesNotGrowTheProcess(t *testing.T) {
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
	m := merger{merged: map[uintptr]bool{}}
	mappings := []mapping{{full, partial + hugePageBytes}}
	m.pass(mappings)
	if isResident(partial, pages) {
		t.Error("a range with a hole is resident after the merge")
	}

	// Whether the merge has succeeded depends on the kernel, but the split must be harmless in both cases.
	m.merged[full] = true
	if err := unix.Madvise(memory[skipped:][:os.Getpagesize()], unix.MADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	m.pass(mappings)
	if len(m.merged) != 0 || isResident(full, pages) {
		t.Errorf("after a part was returned: got the merged ranges %v and resident %t, want none and false", m.merged, isResident(full, pages))
	}
	if kept := memory[int(skipped)+os.Getpagesize():][:hugePageBytes-os.Getpagesize()]; bytes.IndexByte(kept, 0) >= 0 {
		t.Error("the merge or the split has changed the memory")
	}
}

func TestCanMerge_RespectsTheSettings(t *testing.T) {
	for _, c := range []struct {
		enabled, size, godebug string
		want                   bool
	}{
		{"always [madvise] never\n", "2097152\n", "", true},
		{"[always] madvise never\n", "2097152\n", "gctrace=1", true},
		{"always madvise [never]\n", "2097152\n", "", false},
		{"", "", "", false},
		// This is arm64 with pages of 64 KiB.
		{"always [madvise] never\n", "536870912\n", "", false},
		{"always [madvise] never\n", "2097152\n", "gctrace=1,disablethp=1", false},
	} {
		if got := canMerge(c.enabled, c.size, c.godebug); got != c.want {
			t.Errorf("canMerge(%q, %q, %q): got %t, want %t", c.enabled, c.size, c.godebug, got, c.want)
		}
	}
}
