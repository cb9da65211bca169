// Package numfmt formats numbers for people to read.
package numfmt

import (
	"strconv"
	"strings"
)

// Thousands formats n with thousands separators, as in "12,345". It rounds a fraction to the nearest integer.
func Thousands[N int | int64 | float64](n N) string {
	text := strconv.FormatInt(int64(n), 10)
	if f, ok := any(n).(float64); ok {
		text = strconv.FormatFloat(f, 'f', 0, 64)
	}
	for i := len(text) - 3; i > 0 && text[i-1] != '-' && text[i-1] != '+'; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// Count formats n with a noun that has a regular plural, as in "1 row" or "1,251 rows".
func Count[N int | int64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return Thousands(n) + " " + noun
}

// Bytes formats a size with a binary unit, as in "512 B" or "1.5 MiB".
func Bytes(n int64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"}
	size := float64(n)
	i := 0
	for size >= 1024 && i < len(units)-1 {
		size /= 1024
		i++
	}
	return strings.TrimSuffix(strconv.FormatFloat(size, 'f', 1, 64), ".0") + " " + units[i]
}
