// Package excerpt shortens the request values that error messages quote.
// This package is not part of the supported API and may change in any version.
package excerpt

import "strings"

// MaxQuoted is the maximum number of bytes of a request value that an error message quotes.
const MaxQuoted = 128

// Truncate converts s to valid UTF-8 and shortens it to the given number of bytes. A shortened result ends in
// "...".
func Truncate(s string, limit int) string {
	s = strings.ToValidUTF8(s, "?")
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit-3], "") + "..."
}
