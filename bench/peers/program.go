package main

import (
	"bytes"
	"context"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path"
	"strconv"
	"strings"
)

// program describes a local server. Unknown fields are empty.
type program struct {
	// Version comes from the binary's build information.
	Version string `json:"version,omitempty"`
	// Command is the command line, without secrets and directories.
	Command string `json:"command,omitempty"`
}

// programOf describes the program of a process, using /proc.
func programOf(pid int) program {
	var p program
	if info, err := buildinfo.ReadFile(fmt.Sprintf("/proc/%d/exe", pid)); err == nil {
		p.Version = fmt.Sprintf("%s %s (%s)", path.Base(info.Path), info.Main.Version, info.GoVersion)
	}
	if line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); err == nil {
		var args []string
		for arg := range bytes.SplitSeq(bytes.TrimRight(line, "\x00"), []byte{0}) {
			args = append(args, string(arg))
		}
		p.Command = redacted(args)
	}
	return p
}

// versionOf runs a pemba binary to get its version, and returns "" if that fails. pemba's version is
// set by the linker, so it is known even if the build information has none.
func versionOf(ctx context.Context, binary string) string {
	out, err := exec.CommandContext(ctx, binary, "--version").Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}

// secrets are substrings of flag names whose values must not appear in a report.
var secrets = []string{"key", "token", "password", "secret", "uri"}

// redacted formats a command line for a report. It hides secrets and shortens absolute paths to their
// last element.
func redacted(args []string) string {
	if len(args) == 0 {
		return ""
	}
	shown := []string{path.Base(args[0])}
	nextIsSecret := false
	for _, arg := range args[1:] {
		// An argument is a flag with a value ("--a=b"), a flag without one, or a value without a name.
		name, value, hasValue := strings.Cut(arg, "=")
		isFlag := strings.HasPrefix(arg, "-")
		if !isFlag {
			name, value, hasValue = "", arg, true
		}
		hidden := nextIsSecret && !isFlag || isFlag && isSecret(name)
		nextIsSecret = isFlag && !hasValue && isSecret(name)
		switch {
		case !hasValue:
			shown = append(shown, name)
			continue
		case hidden:
			value = "..."
		case strings.HasPrefix(value, "/"):
			value = path.Base(value)
		}
		if isFlag {
			value = name + "=" + value
		}
		if strings.ContainsAny(value, " \t\n`") {
			value = strconv.Quote(strings.ReplaceAll(value, "`", "'"))
		}
		shown = append(shown, value)
	}
	return strings.Join(shown, " ")
}

func isSecret(flag string) bool {
	for _, s := range secrets {
		if strings.Contains(strings.ToLower(flag), s) {
			return true
		}
	}
	return false
}
