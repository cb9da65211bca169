//go:build race

package iam

// racing reports whether the race detector is on. It makes pools drop items at
// random.
const racing = true
