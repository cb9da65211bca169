package tuple

import "testing"

func TestParseTuple_ReadsLateExpiriesAsForever(t *testing.T) {
	const forever = "9999-12-31T23:59:59Z"
	for at, want := range map[string]string{
		"1970-01-01T00:00:00.000000001Z": "1970-01-01T00:00:00.000000001Z",
		"2261-12-31T23:59:59.999999999Z": "2261-12-31T23:59:59.999999999Z",
		"2262-01-01T00:30:00+01:00":      "2261-12-31T23:30:00Z",
		"2262-01-01T00:00:00Z":           forever,
		// In Unix nanoseconds, this time wraps around to the year 2015.
		"2600-01-01T00:00:00Z":      forever,
		"9999-12-31T23:59:59-08:00": forever,
		forever:                     forever,
	} {
		got, err := ParseTuple("doc:a#viewer@user:x[expiration:" + at + "]")
		if err != nil || FormatTime(got.Expires) != want || (got.Expires == Forever) != (want == forever) {
			t.Errorf("%s: %s, %v; want %s", at, got, err, want)
		}
	}
}
