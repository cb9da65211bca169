package main

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
)

// An entry is a file of a tar archive, or a directory if its name ends with a slash.
type entry struct {
	name string
	mode int64
	data []byte
	// owner is the numeric ID of both the owning user and the owning group.
	owner int
}

// tar returns a tar archive of the entries, all stamped with the time of the release.
func (r *release) tar(entries []entry) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, e := range entries {
		if err := w.WriteHeader(&tar.Header{Name: e.name, Mode: e.mode, Size: int64(len(e.data)), Uid: e.owner, Gid: e.owner, ModTime: r.time}); err != nil {
			return nil, err
		}
		if _, err := w.Write(e.data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return out.Bytes(), err
}

// compress returns data in gzip format.
func compress(data []byte) []byte {
	// Errors are ignored, because writes to a bytes.Buffer cannot fail.
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write(data)
	_ = w.Close()
	return out.Bytes()
}

// addArchive adds the .tar.gz file for one platform, with the program, the third-party notices and
// the shell completions.
func (r *release) addArchive(p program, notices []byte, completions map[string][]byte) error {
	name := fmt.Sprintf("pemba_%s_%s_%s", r.version, p.os, p.arch)
	entries := []entry{{name: name + "/pemba", mode: 0o755, data: p.data}, {name: name + "/" + noticesName, mode: 0o644, data: notices}}
	for _, shell := range slices.Sorted(maps.Keys(completions)) {
		entries = append(entries, entry{name: name + "/completions/pemba." + shell, mode: 0o644, data: completions[shell]})
	}
	archive, err := r.tar(entries)
	r.files[name+".tar.gz"] = compress(archive)
	return err
}

// chartVersions matches the lines of Chart.yaml that state a version.
var chartVersions = regexp.MustCompile(`(?m)^(version: |appVersion: v).*$`)

// addChart adds the Helm chart, with the version of the release.
func (r *release) addChart() error {
	var entries []entry
	charts := os.DirFS("deploy/helm")
	walkErr := fs.WalkDir(charts, "pemba", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := fs.ReadFile(charts, name)
		if name == "pemba/Chart.yaml" {
			data = chartVersions.ReplaceAll(data, []byte("${1}"+r.version))
		}
		entries = append(entries, entry{name: name, mode: 0o644, data: data})
		return err
	})
	archive, err := r.tar(entries)
	r.files["pemba-"+r.version+".tgz"] = compress(archive)
	return cmp.Or(walkErr, err)
}
