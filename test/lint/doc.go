// Package lint holds tests about the source itself: which packages may import which, and what
// must not be committed. The tables in its test files record the design, so that a departure
// from the design fails "make test".
package lint
