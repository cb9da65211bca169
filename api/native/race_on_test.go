//go:build race

package native

// isRaceBuild reports whether the race detector is on. It makes sync.Pool drop items at random.
const isRaceBuild = true
