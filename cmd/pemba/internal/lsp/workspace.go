package lsp

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.lsp.dev/uri"

	"github.com/pemba-authz/pemba/graph/validationfile"
)

// A workspace holds the open files, and knows which files form a schema together.
type workspace struct {
	allowExternalFiles bool
	open               buffers
	// referrers holds the files that are not open in the editor, but refer to an open schema file directly or
	// indirectly.
	referrers []*file
	// The closed map caches imported files that are not open in the editor, by name. Projects that import the
	// same file thus share its symbols.
	closed map[string]*file
	// projects caches one project per open file or referrer. An entry is deleted when any file in the project
	// changes.
	projects map[*file]*project
}

// buffers has the files that are open in the editor.
type buffers map[uri.URI]*file

// find returns the buffer for a file name, or nil.
func (b buffers) find(name string) (found *file) {
	resolved := realName(name)
	for _, f := range b {
		if f.name == name {
			return f
		}
		if f.realName == resolved {
			found = f
		}
	}
	return found
}

// options returns the options for reading schema and validation files. With these options, a snapshot of the
// editor's buffers takes precedence over files on disk. They are safe to use from any goroutine.
func (w *workspace) options() validationfile.Options {
	open := maps.Clone(w.open)
	return validationfile.Options{
		AllowExternalFiles: w.allowExternalFiles,
		Overlay: func(name string) (string, bool) {
			if f := open.find(name); f != nil {
				return f.content, true
			}
			return "", false
		},
	}
}

// put adds or replaces a buffer.
func (w *workspace) put(f *file) {
	w.open[f.uri] = f
	maps.DeleteFunc(w.projects, func(_ *file, p *project) bool { return p.needs[f.realName] })
}

// files returns the open files and the files that refer to them, in a stable order.
func (w *workspace) files() []*file {
	return append(slices.SortedFunc(maps.Values(w.open), func(a, b *file) int { return cmp.Compare(a.uri, b.uri) }), w.referrers...)
}

// A project is a root file together with all files that it refers to, directly or indirectly.
type project struct {
	root *file
	// members lists the files of the project. The first one is the root.
	members []member
	// needs is the set of paths that the project depends on, with symbolic links resolved. It includes
	// referenced files that could not be read.
	needs map[string]bool
	// findings caches the result of workspace.check. It is valid if isChecked is true.
	findings  []finding
	isChecked bool
}

// A member is a file of a project.
type member struct {
	file *file
	// name is the path by which the project refers to the file. The via field locates the link in the root
	// file that leads to it.
	name string
	via  span
}

// load builds a project by following links transitively from a root file. The given function returns each
// file's links.
func (w *workspace) load(root *file, links func(*file) []link) *project {
	p := &project{root: root, members: []member{{file: root, name: root.name}}, needs: map[string]bool{root.realName: true}}
	options := w.options()
	for i := 0; i < len(p.members); i++ {
		from := p.members[i]
		for _, l := range links(from.file) {
			resolved := realName(validationfile.ReferenceName(from.name, l.path))
			if p.needs[resolved] {
				continue
			}
			// Ignore a file that cannot be read. The error is reported when the schema is checked.
			if name, data, err := options.ReadReference(root.name, from.name, l.path); err == nil {
				p.members = append(p.members, member{file: w.imported(name, data), name: name, via: cmp.Or(from.via, l.span)})
			}
			p.needs[resolved] = true
		}
	}
	return p
}

// imported returns the file for an imported schema. It prefers the editor's buffer. Otherwise it returns a
// cached file, or creates one from the given data.
func (w *workspace) imported(name string, data []byte) *file {
	if f := w.open.find(name); f != nil && f.language == schemaLanguage {
		return f
	}
	if f := w.closed[name]; f == nil || f.content != string(data) {
		w.closed[name] = diskFile(name, schemaLanguage, data)
	}
	return w.closed[name]
}

// contains reports whether f is a member of p.
func (p *project) contains(f *file) bool {
	return p.needs[f.realName] && slices.ContainsFunc(p.members, func(m member) bool { return m.file.realName == f.realName })
}

// schemas returns one project for each top-level schema. An imported file gets no project of its own, because
// it may use names that only its importer declares.
func (w *workspace) schemas() []*project {
	var all []*project
	for _, f := range w.files() {
		if f.parts().source == nil {
			continue
		}
		if w.projects[f] == nil {
			w.projects[f] = w.load(f, (*file).imports)
		}
		all = append(all, w.projects[f])
	}
	return slices.DeleteFunc(slices.Clone(all), func(p *project) bool {
		return slices.ContainsFunc(all, func(other *project) bool { return other.contains(p.root) && !p.contains(other.root) })
	})
}

// scopes returns a scope for each top-level schema that includes f. In these scopes, f replaces the
// workspace's current version of the file.
func (w *workspace) scopes(f *file) (scopes []*scope) {
	for _, p := range w.schemas() {
		if !p.contains(f) {
			continue
		}
		files := []*file{f}
		for _, m := range p.members {
			if m.file.realName != f.realName {
				files = append(files, m.file)
			}
		}
		scopes = append(scopes, newScope(files))
	}
	return scopes
}

// rescan clears the caches of files read from disk. It then searches the directories near each open schema
// for files that refer to an open schema.
func (w *workspace) rescan() {
	clear(w.projects)
	clear(w.closed)
	w.referrers = nil
	schemas := slices.DeleteFunc(w.files(), func(f *file) bool { return f.language != schemaLanguage })
	options := w.options()
	// isSeen records the directories and files that have been visited.
	isSeen := map[string]bool{}
	for _, f := range schemas {
		dir := filepath.Dir(f.name)
		if isSeen[dir] {
			continue
		}
		isSeen[dir] = true
		for _, path := range neighbors(dir) {
			name, data, err := options.ReadReference(f.name, f.name, path)
			if err != nil || isSeen[name] || w.open.find(name) != nil {
				continue
			}
			isSeen[name] = true
			neighbor := diskFile(name, languageOf(name, ""), data)
			if slices.ContainsFunc(schemas, w.load(neighbor, (*file).links).contains) {
				w.referrers = append(w.referrers, neighbor)
			}
		}
	}
}

// The search for referrers lists at most maxNeighborDirs directories, and reads at most maxNeighborBytes.
const (
	maxNeighborDirs  = 100
	maxNeighborBytes = 8 << 20
)

// neighbors returns the relative paths of schema and YAML files near dir. It searches dir, its direct
// subdirectories, and its parents up to the root of the Git repository.
func neighbors(dir string) (paths []string) {
	dirs := append([]string{"."}, parentsInRepository(dir)...)
	budget := int64(maxNeighborBytes)
	for i := 0; i < min(len(dirs), maxNeighborDirs); i++ {
		// Ignore the error. A directory that cannot be listed is skipped.
		entries, _ := os.ReadDir(filepath.Join(dir, dirs[i]))
		for _, e := range entries {
			if i == 0 && e.IsDir() && !strings.HasPrefix(e.Name(), ".") {
				dirs = append(dirs, e.Name())
			}
			if !e.Type().IsRegular() || languageOf(e.Name(), "") == otherLanguage {
				continue
			}
			if info, err := e.Info(); err == nil && info.Size() <= budget {
				budget -= info.Size()
				paths = append(paths, filepath.Join(dirs[i], e.Name()))
			}
		}
	}
	return paths
}

// parentsInRepository returns "..", "../.." and so on, up to the root of the Git repository that contains
// dir. It returns nil if dir is not in a repository.
func parentsInRepository(dir string) (parents []string) {
	for up := ".."; dir != filepath.Dir(dir); up = filepath.Join(up, "..") {
		if _, err := os.Lstat(filepath.Join(dir, ".git")); err == nil {
			return parents
		}
		parents = append(parents, up)
		dir = filepath.Dir(dir)
	}
	return nil
}
