package cli

import (
	"cmp"
	"strings"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
)

// DiffText formats the changes in a schema diff. If diff includes an impact analysis, the text also shows who
// gains or loses access.
func DiffText(diff *pb.DiffSchemaResponse) Text {
	text := constraintsText(diff.GetConstraints())
	if len(diff.GetChanges()) > 0 {
		text = Join(styleLines(diff.GetText(), changeLine), text)
	}
	if len(text) == 0 {
		text = Plain.Text("no changes\n")
	}
	switch impact := diff.GetImpact(); {
	case impact == nil:
		return text
	case impact.GetComplete():
		return Join(text, "\n", styleLines(cmp.Or(impact.GetText(), "nobody gains or loses access"), impactLine))
	default:
		// Put the inconclusive impact analysis first, so that the reader does not miss it.
		return Join(styleLines(impact.GetText(), impactLine), "\n", text)
	}
}

// styleLines calls the given function on each line of text, without its newline, and joins the styled lines.
func styleLines(text string, style func(line string) Text) (styled Text) {
	for line := range strings.Lines(text) {
		styled = append(styled, Join(style(strings.TrimSuffix(line, "\n")), "\n")...)
	}
	return styled
}

// changeLine colors a line from schema.WriteChanges according to the line's prefix. A user's schema cannot
// fake a prefix, because WriteChanges adds its own prefix to every line that it quotes.
func changeLine(line string) Text {
	switch {
	case strings.HasPrefix(line, "    + "):
		return Good.Text(line)
	case strings.HasPrefix(line, "    - "):
		return Bad.Text(line)
	case strings.HasPrefix(line, "  "+schema.Added.String()+":"):
		return Good.Lead(line, ":")
	case strings.HasPrefix(line, "  "+schema.Removed.String()+":"):
		return Bad.Lead(line, ":")
	case strings.HasPrefix(line, " "):
		return Caution.Lead(line, ":")
	}
	return Heading.Text(line)
}

// impactLine colors a line from impact.Result.String according to the line's prefix. An ID cannot fake a
// prefix, because IDs contain no newlines.
func impactLine(line string) Text {
	switch {
	case strings.HasPrefix(line, "  + "):
		return Good.Text(line)
	case strings.HasPrefix(line, "  - "):
		return Bad.Text(line)
	case strings.HasPrefix(line, "  ? "), strings.HasPrefix(line, "inconclusive: "):
		return Caution.Text(line)
	}
	return Plain.Text(line)
}
