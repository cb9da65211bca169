package cli

import (
	"runtime/debug"
)

// Release is the version of a release build, and is empty in other builds. Package main sets it.
var Release string

// VersionText returns the version of this program. That is Release if it is set, or else the version
// of the Go module, or else "devel".
func VersionText() string {
	if Release != "" {
		return Release
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "devel"
}
