package cli

import (
	"cmp"
	"strings"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
)

// DiffText describes the changes of a schema and, if diff has it, their impact on access.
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
		// An inconclusive comparison goes first, so that the reader does not miss it.
		return Join(styleLines(impact.GetText(), impactLine), "\n", text)
	}
}

// styleLines styles each line of text, which it passes to style without its newline.
func styleLines(text string, style func(line string) Text) (styled Text) {
	for line := range strings.Lines(text) {
		styled = append(styled, Join(style(strings.TrimSuffix(line, "\n")), "\n")...)
	}
	return styled
}

// changeLine styles a line of schema.WriteChanges. That function begins every line itself, also those that quote a schema.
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

// impactLine styles a line of impact.Result.String. IDs have no newlines, so they cannot begin a line.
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
