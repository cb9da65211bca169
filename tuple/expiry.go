package tuple

import (
	"math"
	"time"
)

// Forever is the stored expiry for every time after the year 2261, where Unix nanoseconds
// overflow an int64. People write such distant dates when they mean "never".
const Forever = math.MaxInt64

// ExpiryOf converts a time to a value for Tuple.Expires. ok is false if the time is not after the
// Unix epoch.
func ExpiryOf(at time.Time) (expires int64, ok bool) {
	switch {
	case !at.After(time.Unix(0, 0)):
		return 0, false
	case at.UTC().Year() > 2261:
		return Forever, true
	}
	return at.UnixNano(), true
}

// ExpiryTime converts a value of Tuple.Expires to a time in UTC. Forever becomes
// 9999-12-31T23:59:59Z.
func ExpiryTime(expires int64) time.Time {
	if expires == Forever {
		return time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
	}
	return time.Unix(0, expires).UTC()
}

// FormatTime formats Unix nanoseconds, or Forever, as an RFC 3339 time in UTC.
func FormatTime(ns int64) string { return ExpiryTime(ns).Format(time.RFC3339Nano) }
