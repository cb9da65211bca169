//go:build race

package native

// isRaceBuild says that the race detector is on, under which pools lose items at random.
const isRaceBuild = true
