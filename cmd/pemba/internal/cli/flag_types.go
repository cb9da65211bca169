package cli

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/internal/numfmt"
)

// A TimeFlag is the value of a flag that takes a time in RFC 3339 format, or a duration before now.
type TimeFlag struct{ time.Time }

func (f *TimeFlag) Type() string { return "TIME" }

func (f *TimeFlag) String() string {
	if f.IsZero() {
		return ""
	}
	return f.Format(time.RFC3339)
}

func (f *TimeFlag) Set(s string) error {
	if ago, err := time.ParseDuration(s); err == nil && ago >= 0 {
		f.Time = time.Now().Add(-ago)
		return nil
	}
	parsed, err := time.Parse(time.RFC3339, s)
	if err != nil {
		return errors.New("expected a duration before now such as 2h, or a time such as 2026-05-04T12:00:00Z")
	}
	f.Time = parsed
	return nil
}

// Proto returns the time as a message, or nil if the flag was not set.
func (f *TimeFlag) Proto() *timestamppb.Timestamp {
	if f.IsZero() {
		return nil
	}
	return timestamppb.New(f.Time)
}

// A ByteSize is the value of a flag that takes a number of bytes, such as 64MiB, 1GB or 4096.
type ByteSize int64

var byteUnits = []struct {
	suffix string
	size   float64
}{
	{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"TiB", 1 << 40},
	{"KB", 1e3}, {"MB", 1e6}, {"GB", 1e9}, {"TB", 1e12}, {"B", 1},
}

// String formats the size with a unit if it can do so without rounding. Otherwise it returns a plain number
// of bytes.
func (b *ByteSize) String() string {
	text := strings.ReplaceAll(numfmt.Bytes(int64(*b)), " ", "")
	var read ByteSize
	if read.Set(text) != nil || read != *b {
		return strconv.FormatInt(int64(*b), 10)
	}
	return text
}

func (b *ByteSize) Type() string { return "SIZE" }

func (b *ByteSize) Set(s string) error {
	number := strings.TrimSpace(s)
	unit := 1.0
	for _, u := range byteUnits {
		if rest, ok := strings.CutSuffix(number, u.suffix); ok {
			number = strings.TrimSpace(rest)
			unit = u.size
			break
		}
	}
	n, err := strconv.ParseFloat(number, 64)
	// The condition is negated as a whole so that it also rejects NaN.
	if err != nil || !(n >= 0 && n*unit < math.MaxInt64) {
		return fmt.Errorf("%q is not a size; expected for example 64MiB", s)
	}
	*b = ByteSize(n * unit)
	return nil
}
