package main

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb" // registers the format
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm" // registers the format
)

// addPackages adds the deb and rpm packages of a program. They contain the files that
// deploy/linux/nfpm.yaml lists, plus the program, the license, the notices and the shell completions.
func (r *release) addPackages(prog program, notices []byte, completions map[string][]byte) error {
	dir, err := os.MkdirTemp("", "pemba-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	licensePaths := map[string]string{"deb": "/usr/share/doc/pemba/copyright", "rpm": "/usr/share/licenses/pemba/" + licenseName}
	for format, zshDir := range map[string]string{"deb": "vendor-completions", "rpm": "site-functions"} {
		config, err := nfpm.ParseFile("deploy/linux/nfpm.yaml")
		if err != nil {
			return err
		}
		info, err := config.Get(format)
		if err != nil {
			return err
		}
		info.Arch = prog.arch
		info.MTime = r.time
		info.Version, info.Prerelease, _ = strings.Cut(r.version, "-")
		info.Homepage = r.sourceURL()
		info.License = r.license.id

		entries := []entry{
			{name: "/usr/bin/pemba", mode: 0o755, data: prog.data},
			{name: "/usr/share/doc/pemba/" + noticesName, mode: 0o644, data: notices},
			{name: "/usr/share/bash-completion/completions/pemba", mode: 0o644, data: completions["bash"]},
			{name: "/usr/share/fish/vendor_completions.d/pemba.fish", mode: 0o644, data: completions["fish"]},
			{name: "/usr/share/zsh/" + zshDir + "/_pemba", mode: 0o644, data: completions["zsh"]},
		}
		for i, e := range append(entries, r.license.entries(licensePaths[format])...) {
			source := filepath.Join(dir, strconv.Itoa(i))
			if err := os.WriteFile(source, e.data, 0o600); err != nil {
				return err
			}
			info.Contents = append(info.Contents, &files.Content{Source: source, Destination: e.name, FileInfo: &files.ContentFileInfo{Mode: fs.FileMode(e.mode)}})
		}

		packager, err := nfpm.Get(format)
		if err != nil {
			return err
		}
		var out bytes.Buffer
		if err := packager.Package(info, &out); err != nil {
			return fmt.Errorf("pack %s for %s: %w", format, prog.arch, err)
		}
		// Avoid the conventional file names. They have a "~" before a prerelease suffix, and download sites
		// replace that character.
		r.files[fmt.Sprintf("pemba_%s_linux_%s.%s", r.version, prog.arch, format)] = out.Bytes()
	}
	return nil
}
