// Package faulty contains the bugs that the fault harness (internal/testing/histories) must
// detect, and disk and network faults that need a hook in the program. They are
// compiled only with the build tag "faults"; without it, every bug is the constant
// false and the compiler removes the hooks.
//
// PEMBA_FAULT lists the active bugs of a process, separated by commas. Files in the
// directory PEMBA_FAULT_DIR activate faults while they exist; see Control.
package faulty
