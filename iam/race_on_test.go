//go:build race

package iam

// racing reports whether the race detector is on. The detector makes sync.Pool drop items at
// random, which changes allocation counts.
const racing = true
