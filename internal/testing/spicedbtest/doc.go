// Package spicedbtest drives a whole node with SpiceDB's clients: the Go client in "make test",
// and zed in "make integration ONLY=zed".
package spicedbtest
