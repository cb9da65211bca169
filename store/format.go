package store

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
)

// FeatureLevel is the highest feature level that this program supports. A release raises it
// when it changes what the log may contain or how Apply decides. The members of a cluster use
// a level only when all of them support it, so they can be upgraded one at a time.
const FeatureLevel = 1

// These errors report data that is intact but was written by another version of pemba.
var (
	ErrOlderVersion = errors.New("it comes from an earlier version of pemba")
	ErrNewerVersion = errors.New("it comes from a later version of pemba")
)

// CheckFormat compares the format version of a file or a protocol with the only version that
// this program supports. If they differ, it returns an error that wraps ErrOlderVersion or
// ErrNewerVersion and tells the operator what to do.
func CheckFormat(found, supported int) error {
	switch {
	case found < supported:
		return fmt.Errorf(`%w (format %d; this version supports only format %d); to move the data, run "pemba backup" with the earlier version, `+
			`and restore the archive with this one; if the archive is too old as well, use "pemba tuple export" and "pemba import"`,
			ErrOlderVersion, found, supported)
	case found > supported:
		return fmt.Errorf("%w (format %d; this version supports only format %d); use that version", ErrNewerVersion, found, supported)
	}
	return nil
}

// IsOtherVersion reports whether err says that data belongs to another version of pemba.
func IsOtherVersion(err error) bool {
	return errors.Is(err, ErrOlderVersion) || errors.Is(err, ErrNewerVersion)
}

// ParseFormatLine returns the format version of a file whose first line is prefix followed by
// that version. head holds the first bytes of the file. ok is false if head does not begin with
// such a line.
func ParseFormatLine(head []byte, prefix string) (version int, ok bool) {
	line, _, hasEnd := bytes.Cut(head, []byte("\n"))
	number, hasPrefix := bytes.CutPrefix(line, []byte(prefix))
	version, err := strconv.Atoi(string(number))
	return version, hasEnd && hasPrefix && err == nil && strconv.Itoa(version) == string(number)
}
