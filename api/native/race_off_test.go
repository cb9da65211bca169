//go:build !race

package native

const isRaceBuild = false
