// Command release writes all the files of a release to a directory. Run it with "make release".
//
// The output is reproducible: it depends only on the sources, the versions of Go, Node.js and zlib, and the flags. All
// timestamps come from the -time flag or are constant, and all lists are sorted.
//
// GoReleaser could write the archives, packages and checksums reproducibly, but not the rest. Its
// images need a Docker daemon or a base image from a registry, its SBOM needs another program, and it
// writes neither the chart nor the license notices. Most of this command would remain beside it.
package main

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// versionPattern matches the semantic versions that are also valid in deb and rpm packages and as
// image tags.
var versionPattern = regexp.MustCompile(`^v\d+\.\d+\.\d+(-[0-9A-Za-z]+(\.[0-9A-Za-z]+)*)?$`)

// repositoryPattern matches the GitHub repositories whose lowercased names are also valid image names.
var repositoryPattern = regexp.MustCompile(`^(?i)[a-z0-9]+((_|-+)[a-z0-9]+)*/[a-z0-9]+((\.|__?|-+)[a-z0-9]+)*$`)

// upstream is the repository that the packages link to if the release has none.
const upstream = "pemba-authz/pemba"

// A release collects the files to publish.
type release struct {
	version string // such as "1.2.3", without the leading "v"
	commit  string // empty if unknown
	// repository is the GitHub repository that publishes the release, as OWNER/NAME. It is empty in a local build.
	repository string
	license    license
	time       time.Time
	files      map[string][]byte // contents, indexed by file name
}

func main() {
	version := flag.String("version", "", "version of the release, such as v1.2.3")
	commit := flag.String("commit", "", "commit that \"pemba version\" prints")
	repository := flag.String("repository", "", "GitHub repository that publishes the release, as OWNER/NAME; without it, the chart has no default image")
	platforms := flag.String("platforms", "", "OS/ARCH, separated by spaces")
	seconds := flag.Int64("time", 0, "time of all files, in seconds since 1970")
	out := flag.String("out", "dist", "directory for the files; it must not exist")
	flag.Parse()
	log.SetFlags(0)
	log.SetPrefix("release: ")

	if !versionPattern.MatchString(*version) {
		log.Fatalf("version %q: expected one such as v1.2.3 or v1.2.3-rc.1", *version)
	}
	if *repository != "" && !repositoryPattern.MatchString(*repository) {
		log.Fatalf("repository %q: expected an OWNER/NAME that is valid as an image name, such as %s", *repository, upstream)
	}
	if err := requireToolchain(); err != nil {
		log.Fatal(err)
	}

	license, err := readLicense()
	if err != nil {
		log.Fatal(err)
	}
	r := &release{
		version:    (*version)[1:],
		commit:     *commit,
		repository: *repository,
		license:    license,
		time:       time.Unix(*seconds, 0).UTC(),
		files:      map[string][]byte{},
	}

	if err := r.assemble(strings.Fields(*platforms)); err != nil {
		log.Fatal(err)
	}
	if err := r.write(*out); err != nil {
		log.Fatal(err)
	}
}

// sourceURL returns the URL of the release's source code.
func (r *release) sourceURL() string {
	return "https://github.com/" + cmp.Or(r.repository, upstream)
}

// imageName returns the name under which the release workflow publishes the image.
func (r *release) imageName() string {
	return "ghcr.io/" + strings.ToLower(r.repository)
}

// assemble builds the program for each platform, and fills r.files.
func (r *release) assemble(platforms []string) error {
	if len(platforms) == 0 {
		return errors.New("no platforms: expected some such as linux/amd64")
	}

	var programs, forLinux []program
	for _, platform := range platforms {
		log.Printf("building for %s", platform)
		p, err := r.build(platform)
		if err != nil {
			return err
		}
		programs = append(programs, p)
	}

	deps, err := findDependencies(programs)
	if err != nil {
		return err
	}
	notices, err := deps.notices()
	if err != nil {
		return err
	}
	r.files[noticesName] = notices

	sbom, err := r.sbom(deps)
	if err != nil {
		return err
	}
	r.files["pemba_"+r.version+".cdx.json"] = sbom

	completions, err := generateCompletions()
	if err != nil {
		return err
	}
	for _, p := range programs {
		log.Printf("packing for %s/%s", p.os, p.arch)
		if err := r.addArchive(p, notices, completions); err != nil {
			return err
		}
		if p.os != "linux" {
			continue
		}
		forLinux = append(forLinux, p)
		if err := r.addPackages(p, notices, completions); err != nil {
			return err
		}
	}

	if len(forLinux) > 0 {
		log.Print("packing the image")
		err = r.addImage(forLinux, notices)
	}
	return cmp.Or(err, r.addChart(), r.addPacked("python3", "sdk/pack.py", r.sourceURL()), r.addPacked("node", "sdk/vscode/pack.js"))
}

// write creates dir and writes all files into it. It writes SHA256SUMS last, so a directory without
// that file is known to be incomplete.
func (r *release) write(dir string) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	var sums []byte
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		if err := os.WriteFile(filepath.Join(dir, name), r.files[name], 0o644); err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(r.files[name]), name)
	}
	fmt.Printf("%s", sums)
	return os.WriteFile(filepath.Join(dir, "SHA256SUMS"), sums, 0o644)
}
