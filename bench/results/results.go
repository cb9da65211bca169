// Package results maintains latest.md, the page of published measurements, and the figures that the
// README and the documentation take from it. README.md in this directory describes their syntax.
// This package is not part of the supported API and may change in any version.
package results

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const (
	// page is the results page, relative to the root of the repository.
	page   = "bench/results/latest.md"
	header = "# Benchmark results\n\n`make bench-results` generates this page. See [the methodology](README.md#methodology).\n"

	excerptStart = "<!-- from bench/results: %s -->\n"
	excerptEnd   = "<!-- end of the generated part -->\n"
)

// A Section is the part of the page that one measurement writes. Its texts are Markdown, and end with a newline.
type Section struct {
	// Name identifies the section's excerpt and prefixes the names of its figures. Title is its heading.
	Name, Title string
	// Origin says when, where and at which commit the section was measured.
	Origin string
	// Excerpt is the part of the section that other pages may embed, together with Origin. It may be empty.
	Excerpt string
	// Chart is an optional SVG drawing, which Merge saves next to the page.
	Chart   string
	Text    string
	Figures []Figure
}

// A Figure is a number that other pages may quote.
type Figure struct {
	// Name is unique within the section. Value is the rounded number with its unit. Rates have no unit.
	Name, Value, Meaning string
}

// Markdown returns the section without its title.
func (s Section) Markdown() string {
	parts := []string{s.Origin}
	if s.Excerpt != "" {
		parts[0] = fmt.Sprintf(excerptStart, s.Name) + s.Excerpt + "\n" + s.Origin + excerptEnd
	}
	if s.Chart != "" {
		parts = append(parts, fmt.Sprintf("![Chart: %s](%s.svg)\n", s.Title, s.Name))
	}
	if s.Text != "" {
		parts = append(parts, s.Text)
	}
	if len(s.Figures) > 0 {
		table := "| Figure | Value | Meaning |\n|---|---:|---|\n"
		for _, f := range s.Figures {
			table += fmt.Sprintf("| `%s.%s` | %s | %s |\n", s.Name, f.Name, f.Value, f.Meaning)
		}
		parts = append(parts, table)
	}
	return "\n" + strings.Join(parts, "\n")
}

// Merge writes s to the results page in the repository at root, and keeps the other sections.
// titles lists all sections in their order.
func Merge(root string, s Section, titles []string) error {
	sections, err := readSections(root)
	if err != nil {
		return err
	}
	if s.Chart != "" {
		if err := os.WriteFile(filepath.Join(root, filepath.Dir(page), s.Name+".svg"), []byte(s.Chart), 0o644); err != nil {
			return err
		}
	}
	sections[s.Title] = s.Markdown()
	text := header
	for _, title := range titles {
		if body, ok := sections[title]; ok {
			text += "\n## " + title + "\n" + body
		}
	}
	return os.WriteFile(filepath.Join(root, page), []byte(text), 0o644)
}

// readSections returns the text of each section by its title.
func readSections(root string) (map[string]string, error) {
	text, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		return nil, err
	}
	sections := map[string]string{}
	for _, section := range strings.Split(string(text), "\n## ")[1:] {
		title, body, _ := strings.Cut(section, "\n")
		sections[title] = body
	}
	return sections, nil
}

var (
	figureRow = regexp.MustCompile("(?m)^\\| `([\\w.-]+)` \\| ([^|]+) \\|")
	// quote matches a figure quoted in the documentation. A quote is a Markdown link to the results page, and
	// the link's title is the figure's name.
	quote       = regexp.MustCompile(`\[[^\[\]]*\]\([^ )]*latest\.md[^ )]* "([^"]+)"\)`)
	excerpt     = regexp.MustCompile(`(?s)` + fmt.Sprintf(excerptStart, `(\S+)`) + `.*?` + excerptEnd)
	notInAnchor = regexp.MustCompile(`[^\w -]`)
)

// Stale finds the documentation pages and charts whose figures no longer match the results page. It returns
// their updated contents, keyed by file name. It returns an error if a page quotes a figure or an excerpt
// that the results page lacks.
func Stale(root string) (map[string]string, error) {
	sections, err := readSections(root)
	if err != nil {
		return nil, err
	}
	charts, markdown, err := drawCharts(sections)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", page, err)
	}

	sources := sourcesOf(sections)
	if markdown != "" {
		sources["charts"] = fmt.Sprintf(excerptStart, "charts") + markdown + excerptEnd
	}

	stale := changedFiles(root, charts)
	for depth, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md"} {
		names, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			old, err := os.ReadFile(name)
			if err != nil {
				return nil, err
			}
			text, err := sources.fill(string(old), strings.Repeat("../", depth))
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			if text != string(old) {
				stale[name] = text
			}
		}
	}
	return stale, nil
}

// changedFiles returns the files that need to be written because they are missing or differ on disk. Both
// maps go from path to contents. Input paths are relative to root, and result paths are joined with root.
func changedFiles(root string, files map[string]string) map[string]string {
	changed := map[string]string{}
	for name, text := range files {
		name = filepath.Join(root, name)
		if old, err := os.ReadFile(name); err != nil || string(old) != text {
			changed[name] = text
		}
	}
	return changed
}

// UpdatePages rewrites the files that Stale returns.
func UpdatePages(root string) error {
	stale, err := Stale(root)
	if err != nil {
		return err
	}
	for name, text := range stale {
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// sources maps the names of figures and excerpts to their Markdown. Links in that Markdown are relative to
// the results page, and begin with toRoot.
type sources map[string]string

// toRoot is the path from the results page to the root of the repository.
const toRoot = "../../"

func sourcesOf(sections map[string]string) sources {
	all := sources{}
	for title, body := range sections {
		anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(title), ""), " ", "-")
		for _, m := range figureRow.FindAllStringSubmatch(body, -1) {
			all[m[1]] = fmt.Sprintf("[%s](%s#%s %q)", m[2], toRoot+page, anchor, m[1])
		}
		for _, m := range excerpt.FindAllStringSubmatch(body, -1) {
			all[m[1]] = m[0]
		}
	}
	return all
}

// fill replaces the figures and excerpts in the text of a page. pathToRoot is the path from that page
// to the root of the repository.
func (s sources) fill(text, pathToRoot string) (string, error) {
	for _, pattern := range []*regexp.Regexp{excerpt, quote} {
		for _, m := range pattern.FindAllStringSubmatch(text, -1) {
			source, ok := s[m[1]]
			if !ok {
				return "", fmt.Errorf("%s has nothing named %q; correct the name, or measure it with \"make bench-results\"", page, m[1])
			}
			text = strings.ReplaceAll(text, m[0], strings.ReplaceAll(source, "]("+toRoot, "]("+pathToRoot))
		}
	}
	return text, nil
}
