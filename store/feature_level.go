package store

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
)

// FeatureLevel is the highest feature level that this binary supports. A release raises it when it changes a
// data format, the allowed log contents, or the behavior of Apply. A cluster uses a level only after all its
// members support it. This allows members to be upgraded one at a time.
const FeatureLevel = 1

// FeatureLevel returns the highest feature level of any command that the store has applied. It is at least 1,
// and snapshots preserve it. It never exceeds the cluster's level, so every member can read data that is
// written at this level.
func (s *Store) FeatureLevel() int { return s.state.Load().featureLevel() }

// FeatureLevel returns the result of Store.FeatureLevel at the captured revision.
func (c *Capture) FeatureLevel() int { return c.state.featureLevel() }

func (st *state) featureLevel() int { return max(st.level, 1) }

// supportedLevel returns the highest feature level that the store can read.
func (s *Store) supportedLevel() int { return max(s.opts.FeatureLevel, FeatureLevel) }

// featureLevel reads a feature level. It fails with ErrNewerVersion if the level exceeds the given maximum.
func (r *reader) featureLevel(supported int) int {
	level := r.uvarint()
	if level > uint64(supported) {
		r.fail(fmt.Errorf("it has feature level %d, and this binary supports %d; %w", level, supported, ErrNewerVersion))
	}
	return int(level)
}

// RequiredLevel returns the feature level that every member must support before c can be proposed. It returns
// 0 if every release supports c.
//
// Update this method when a release adds a command kind or field, or raises a limit. A change that only
// affects the behavior of Apply should test Command.FeatureLevel there instead.
func (c *Command) RequiredLevel() int {
	switch c.Kind {
	case KindInit, KindWrite, KindCreateTenant, KindDeleteTenant, KindOpenTenant, KindHorizon, KindIncarnation, KindResetTime:
		return 0
	}
	// The kind is not listed above. Return a level that no member supports, so that the command is never
	// proposed.
	return FeatureLevel + 1
}

// Formats describes the history of one data format. It maps a feature level to the format version introduced
// at that level. Level 1 must be present, and higher levels must have higher versions.
//
// For example, Formats{1: 9, 3: 10} writes version 9 at levels 1 and 2, and version 10 at higher levels. Both
// versions can always be read.
type Formats map[int]int

// At returns the version to write at a feature level.
func (f Formats) At(level int) int {
	version := f[1]
	for since, v := range f {
		if since <= level {
			version = max(version, v)
		}
	}
	return version
}

// Check returns nil if f contains the given format version. Otherwise it returns an error like CheckFormat's.
func (f Formats) Check(found int) error {
	closest := f[1]
	for _, v := range f {
		if v <= found {
			closest = max(closest, v)
		}
	}
	return CheckFormat(found, closest)
}

// These errors report data that is intact but was written by another version of pemba.
var (
	ErrOlderVersion = errors.New("it comes from an earlier version of pemba")
	ErrNewerVersion = errors.New("it comes from a later version of pemba")
)

// CheckFormat compares the format version of a file or a protocol with the only version that this binary
// supports. If they differ, it returns an error that wraps ErrOlderVersion or ErrNewerVersion and tells the
// operator what to do.
func CheckFormat(found, supported int) error {
	switch {
	case found < supported:
		return fmt.Errorf(`%w (format %d; this version supports format %d); to migrate the data, run "pemba backup" with the earlier version, `+
			`and restore the archive with this one; if the archive is too old as well, use "pemba tuple export" and "pemba import"`,
			ErrOlderVersion, found, supported)
	case found > supported:
		return fmt.Errorf("%w (format %d; this version supports format %d); use that version", ErrNewerVersion, found, supported)
	}
	return nil
}

// IsOtherVersion reports whether err means that the data was written by an incompatible version of pemba.
func IsOtherVersion(err error) bool {
	return errors.Is(err, ErrOlderVersion) || errors.Is(err, ErrNewerVersion)
}

// ParseFormatLine parses the format version from the first line of a file. head holds the start of the file.
// The line must consist of prefix followed by the version number, or ok is false.
func ParseFormatLine(head []byte, prefix string) (version int, ok bool) {
	line, _, hasEnd := bytes.Cut(head, []byte("\n"))
	number, hasPrefix := bytes.CutPrefix(line, []byte(prefix))
	version, err := strconv.Atoi(string(number))
	return version, hasEnd && hasPrefix && err == nil && strconv.Itoa(version) == string(number)
}
