package iam

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// A span is the range of integers from min to max, inclusive.
type span struct {
	min, max int64
	// text is the range as written in the .proto file, for error messages.
	text string
}

func (s *span) contains(n int64) bool { return s.min <= n && n <= s.max }

// countSpan parses a range of numbers as written in the .proto files: "1-63", "<=256", ">0" or "5".
// It returns nil for the empty string.
func countSpan(text string) *span {
	return parseSpan(text, func(bound string) (int64, error) { return strconv.ParseInt(bound, 10, 64) })
}

// timeSpan parses a range of times, "FROM-TO", into Unix seconds.
func timeSpan(text string) *span {
	return parseSpan(text, func(bound string) (int64, error) {
		t, err := time.Parse("20060102T150405.999999999", bound)
		return t.Unix(), err
	})
}

// durationSpan parses a range of durations, such as "10m-12h", into seconds.
func durationSpan(text string) *span {
	return parseSpan(text, func(bound string) (int64, error) {
		d, err := time.ParseDuration(bound)
		return int64(d / time.Second), err
	})
}

// parseSpan parses a range, using the given function for each bound. It returns nil if text is empty, and
// panics if text is malformed.
func parseSpan(text string, parse func(string) (int64, error)) *span {
	if text == "" {
		return nil
	}

	bound := func(digits string) int64 {
		n, err := parse(digits)
		if err != nil {
			panic(fmt.Sprintf("span %q: %v", text, err))
		}
		return n
	}

	s := &span{min: math.MinInt64, max: math.MaxInt64, text: text}
	switch {
	case strings.HasPrefix(text, "<="):
		s.max = bound(text[2:])
	case strings.HasPrefix(text, ">="):
		s.min = bound(text[2:])
	case strings.HasPrefix(text, "<"):
		s.max = bound(text[1:]) - 1
	case strings.HasPrefix(text, ">"):
		s.min = bound(text[1:]) + 1
	default:
		from, to, ok := strings.Cut(text, "-")
		if !ok {
			to = from
		}
		s.min, s.max = bound(from), bound(to)
	}
	return s
}
