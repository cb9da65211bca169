package tuple

import (
	"math"
	"time"
)

// Forever is the stored expiry for every time after the year 2261, which Unix nanoseconds
// cannot express. People write such times for "never".
const Forever = math.MaxInt64

// ExpiryOf returns the value of Tuple.Expires for a time. ok is false unless the time is after
// the beginning of 1970.
func ExpiryOf(at time.Time) (expires int64, ok bool) {
	switch {
	case !at.After(time.Unix(0, 0)):
		return 0, false
	case at.UTC().Year() > 2261:
		return Forever, true
	}
	return at.UnixNano(), true
}

// ExpiryTime is the inverse of ExpiryOf, in UTC. Forever is 9999-12-31T23:59:59Z.
func ExpiryTime(expires int64) time.Time {
	if expires == Forever {
		return time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
	}
	return time.Unix(0, expires).UTC()
}

// FormatTime writes Unix nanoseconds, or Forever, as RFC 3339 in UTC.
func FormatTime(ns int64) string { return ExpiryTime(ns).Format(time.RFC3339Nano) }
