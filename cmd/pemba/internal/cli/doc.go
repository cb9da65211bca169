// Package cli is what all commands share: streams, common flags, connections to servers, and the
// formats of output and errors.
package cli
