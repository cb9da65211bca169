package cli

import (
	"runtime/debug"
)

// Release is the version of a release build, "" = another build. Package main sets it.
var Release string

// VersionText is the release, else the module's version, else "devel".
func VersionText() string {
	if Release != "" {
		return Release
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "devel"
}
