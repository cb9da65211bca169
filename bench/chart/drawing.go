package chart

import (
	"fmt"
	"html"
	"strings"
)

// drawing is an SVG document that is being written.
type drawing struct{ strings.Builder }

func begin(title string, width, height float64) *drawing {
	d := new(drawing)
	fmt.Fprintf(d, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %[1]g %[2]g" width="%[1]g" height="%[2]g" role="img" aria-label="%[3]s" `+
		`font-family="system-ui, sans-serif" font-size="12" fill="#1f2328"><rect width="%[1]g" height="%[2]g" rx="8" fill="#fff"/>`+
		`<text x="12" y="20" font-size="14" font-weight="600">%[3]s</text>`, width, height, html.EscapeString(title))
	return d
}

func (d *drawing) text(x, y float64, anchor, text string) {
	fmt.Fprintf(d, `<text x="%.1f" y="%.1f" text-anchor="%s">%s</text>`, x, y, anchor, html.EscapeString(text))
}

func (d *drawing) grid(x1, y1, x2, y2 float64) {
	fmt.Fprintf(d, `<path d="M%.1f %.1fL%.1f %.1f" stroke="#e4e4e4"/>`, x1, y1, x2, y2)
}

func (d *drawing) mark(x1, y1, x2, y2 float64) {
	fmt.Fprintf(d, `<path d="M%.1f %.1fL%.1f %.1f" stroke="#1f2328" stroke-dasharray="3 3"/>`, x1, y1, x2, y2)
}

func (d *drawing) bar(x, y, width, height float64, color string) {
	fmt.Fprintf(d, `<rect x="%.1f" y="%.1f" width="%.1f" height="%.1f" rx="2" fill="%s"/>`, x, y, width, height, color)
}

func (d *drawing) end() string { return d.String() + "</svg>\n" }
