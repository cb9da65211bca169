// Package faulty contains deliberate bugs that the fault harness (test/histories) must
// detect. It also has the hooks for disk and network faults that cannot be injected from outside the
// program. Both are compiled only with the build tag "faults". Without the tag, every bug is the
// constant false, and the compiler removes the hooks.
//
// The environment variable PEMBA_FAULT lists the active bugs of a process, separated by commas.
// PEMBA_FAULT_DIR names a directory in which each file activates a fault while it exists. See Control.
package faulty
