package review

import (
	"bytes"
	"crypto/sha256"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/tuple"
)

// A Header describes a review in the first lines of its CSV file.
type Header struct {
	// Status is either Complete, or "incomplete: " followed by the reason.
	Status string
	// Review is the scope: "object " or "subject " followed by an ID, or "everything". The ID "type:*" stands
	// for all IDs of that type.
	Review string
	// Permission is the name of the reviewed permission, or AllPermissions.
	Permission string
	Tenant     string
	Token      string
	Time       string
	// Authors describes which tuples have their author recorded in the file.
	Authors string
	// Rows is the number of rows. ParseCSV uses it to detect a truncated file.
	Rows string
}

// Complete is the status of a complete review.
const Complete = "complete"

// AllPermissions is the Header.Permission of a review that is not limited to one permission.
const AllPermissions = "(all)"

// A field is a named cell of a CSV file.
type field struct {
	name  string
	value *string
}

func (h *Header) fields() []field {
	return []field{{"# status", &h.Status}, {"# review", &h.Review}, {"# permission", &h.Permission}, {"# tenant", &h.Tenant},
		{"# consistency_token", &h.Token}, {"# time", &h.Time}, {"# authors", &h.Authors}, {"# rows", &h.Rows}}
}

// A Record is a Row as text, as it appears in a CSV file. Via, Paths, GrantingTuple, Author, Time and Reason
// each have one part per path, joined by PathSeparator.
type Record struct {
	Subject    string `json:"subject"`
	Permission string `json:"permission"`
	Object     string `json:"object"`
	// Decision is allowed, conditional, denied or failed.
	Decision string `json:"decision"`
	Note     string `json:"message"`
	Expires  string `json:"expire_time"`
	Via      string `json:"via"`
	Paths    string `json:"paths"`
	// GrantingTuple is the first tuple of a path, which names the subject. Author, Time and Reason record who
	// wrote that tuple, when and why.
	GrantingTuple string `json:"granting_tuple"`
	Author        string `json:"author"`
	Time          string `json:"write_time"`
	Reason        string `json:"change_reason"`
}

// PathSeparator separates the paths in a field of a Record.
const PathSeparator = " | "

// OnlySubtracted is prepended to Record.Note if Row.IsOnlySubtracted is true.
const OnlySubtracted = "only subtracted"

// MorePaths is the last part of Record.Via and Record.Paths if the list of paths may be incomplete.
const MorePaths = "and perhaps more"

func (r *Record) fields() []field {
	return []field{{"subject", &r.Subject}, {"permission", &r.Permission}, {"object", &r.Object}, {"decision", &r.Decision},
		{"message", &r.Note}, {"expire_time", &r.Expires}, {"via", &r.Via}, {"paths", &r.Paths},
		{"granting_tuple", &r.GrantingTuple}, {"author", &r.Author}, {"write_time", &r.Time}, {"change_reason", &r.Reason}}
}

// A Write records who wrote a tuple, when and why. The zero value means that this is unknown.
type Write struct {
	Author, Reason string
	// Time is in Unix nanoseconds.
	Time int64
}

// WriteCSV writes the review as a CSV file, and fills in h.Status and h.Rows itself. writes[i] must describe
// r.Tuples[i]. Cells are escaped so that a spreadsheet cannot interpret them as formulas. WriteCSV returns
// the first error from w.
func (r *Review) WriteCSV(w io.Writer, h Header, writes []Write) error {
	h.Status = Complete
	h.Rows = strconv.Itoa(len(r.Rows))
	if r.Incomplete != "" {
		h.Status = "incomplete: " + r.Incomplete
	}

	var lines [][]string
	var columns []string
	for _, f := range h.fields() {
		lines = append(lines, []string{f.name, escape(*f.value)})
	}
	for _, f := range new(Record).fields() {
		columns = append(columns, f.name)
	}
	out := csv.NewWriter(w)
	if err := out.WriteAll(append(lines, columns)); err != nil {
		return err
	}

	// texts caches the text of each tuple, because many rows share the same tuples.
	texts := make([]string, len(r.Tuples))
	textOf := func(i uint32) string {
		if texts[i] == "" {
			texts[i] = tupleText(r.Tuples[i])
		}
		return texts[i]
	}

	for i := range r.Rows {
		record := r.Rows[i].record(textOf, writes)
		for j, f := range record.fields() {
			columns[j] = escape(*f.value)
		}
		if err := out.Write(columns); err != nil {
			return err
		}
	}

	out.Flush()
	return out.Error()
}

// maxShownContext is the size in bytes of the largest caveat context that is written to a CSV file. A larger
// context is replaced by its digest, because it may appear in many rows.
const maxShownContext = 256

// separatorEscapes escapes the separators of paths (" |") and tuples (" >") where they occur inside a JSON
// string.
var separatorEscapes = strings.NewReplacer(" |", ` \u007c`, " >", ` \u003e`)

// tupleText formats t for a CSV file. Different tuples have different texts, and no text contains a path or
// tuple separator.
func tupleText(t tuple.Tuple) string {
	if len(t.Context) > maxShownContext {
		sum := sha256.Sum256([]byte(t.Context))
		t.Context = fmt.Sprintf(`{"(digest)":"%x"}`, sum[:16])
	}
	t.Context = separatorEscapes.Replace(t.Context)
	return t.String()
}

// record converts the row to text. Both arguments take an index into Review.Tuples: the function returns the
// tuple's text, and the slice holds its author.
func (r *Row) record(textOf func(uint32) string, writes []Write) Record {
	out := Record{Subject: r.Subject.String(), Permission: r.Permission, Object: r.Object.String(), Decision: r.Outcome.String(), Note: r.Note}
	if r.IsOnlySubtracted {
		out.Note = strings.TrimSuffix(OnlySubtracted+"; "+r.Note, "; ")
	}
	if expires := r.Expires(); expires != 0 {
		out.Expires = unixnano.Format(expires)
	}

	var via, paths, granting, authors, times, reasons []string
	for _, p := range r.Paths {
		var texts []string
		for _, i := range p.Tuples {
			texts = append(texts, textOf(i))
		}

		var first, written string
		var write Write
		if len(texts) > 0 {
			first = texts[0]
			write = writes[p.Tuples[0]]
		}
		if write.Time != 0 {
			written = unixnano.Format(write.Time - write.Time%1e9)
		}

		via = append(via, p.Via)
		paths = append(paths, strings.Join(texts, " > "))
		granting = append(granting, first)
		authors = append(authors, write.Author)
		times = append(times, written)
		reasons = append(reasons, write.Reason)
	}
	if r.HasMorePaths {
		via = append(via, MorePaths)
		paths = append(paths, MorePaths)
	}

	out.Via = strings.Join(via, PathSeparator)
	out.Paths = strings.Join(paths, PathSeparator)
	out.GrantingTuple = strings.Join(granting, PathSeparator)
	out.Author = joinParts(authors)
	out.Time = joinParts(times)
	out.Reason = joinParts(reasons)
	return out
}

// joinParts joins per-path values with PathSeparator. An empty value is written as "?", but if all values are
// empty, the result is "". Any "|" within a value is replaced, so that it cannot forge a separator and
// attribute a path to the wrong author.
func joinParts(parts []string) string {
	if strings.Join(parts, "") == "" {
		return ""
	}
	for i, part := range parts {
		parts[i] = strings.ReplaceAll(part, "|", "¦")
		if part == "" {
			parts[i] = "?"
		}
	}
	return strings.Join(parts, PathSeparator)
}

// These patterns defend against CSV formula injection. A spreadsheet treats a cell as a formula if it begins
// with one of "=+-@" or their full-width forms, even after spaces or quotes. In many locales, it also starts
// a new cell after a semicolon.
var (
	formulaStart = regexp.MustCompile(`(^|[;\t\r\n])([=+\-@＝＋－＠'"\s\p{Z}])`)
	escapedStart = regexp.MustCompile(`(^|[;\t\r\n])'`)
)

// escape inserts an apostrophe wherever a spreadsheet formula could begin in cell.
func escape(cell string) string {
	if cell == "" || ('a' <= cell[0] && cell[0] <= 'z' && !strings.ContainsAny(cell, ";\t\r\n")) {
		// Fast path for the usual case, which avoids the regular expression.
		return cell
	}
	return formulaStart.ReplaceAllString(cell, "$1'$2")
}

// unescape reverses escape.
func unescape(cell string) string {
	if !strings.Contains(cell, "'") {
		return cell
	}
	return escapedStart.ReplaceAllString(cell, "$1")
}

// A File is a review that has been read from a CSV file.
type File struct {
	Header
	Records []Record
}

// firstSeparator detects a semicolon or tab delimiter in the first line of a file that a spreadsheet has
// saved.
var firstSeparator = regexp.MustCompile(`^"?# status"?([;\t])`)

// ParseCSV reads a file that WriteCSV has written. It tolerates the changes that spreadsheets and reviewers
// make: a byte order mark, semicolons or tabs as delimiters, additional columns, and reordered rows and
// columns. It rejects a file in which rows were added or removed.
func ParseCSV(data []byte) (*File, error) {
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	in := csv.NewReader(bytes.NewReader(data))
	in.FieldsPerRecord = -1
	if match := firstSeparator.FindSubmatch(data); match != nil {
		in.Comma = rune(match[1][0])
	}
	lines, err := in.ReadAll()
	if err != nil {
		return nil, err
	}
	lines = slices.DeleteFunc(lines, func(cells []string) bool {
		return !slices.ContainsFunc(cells, func(cell string) bool { return cell != "" })
	})

	f := &File{}
	for _, want := range f.fields() {
		if len(lines) < 2 || len(lines[0]) < 2 || lines[0][0] != want.name {
			return nil, fmt.Errorf("the file does not begin like a review: the line %q is missing", want.name)
		}
		*want.value = unescape(lines[0][1])
		lines = lines[1:]
	}

	f.Records = make([]Record, len(lines)-1)
	if n := strconv.Itoa(len(f.Records)); n != f.Rows {
		return nil, fmt.Errorf("the file has %s rows, but its review had %s", n, f.Rows)
	}

	seen := map[rowKey]bool{}
	for i, cells := range lines[1:] {
		r := &f.Records[i]
		err := r.parse(lines[0], cells)
		if err == nil && seen[r.key()] {
			err = errors.New("an earlier row has the same subject, permission and object")
		}
		if err != nil {
			return nil, fmt.Errorf("row %d: %w", i+1, err)
		}
		seen[r.key()] = true
	}
	return f, nil
}

// parse fills r from the cells of one CSV row. columns holds the column names, in the order of the cells.
func (r *Record) parse(columns, cells []string) error {
	for _, want := range r.fields() {
		i := slices.Index(columns, want.name)
		if i < 0 || i >= len(cells) {
			return fmt.Errorf("the column %q is missing", want.name)
		}
		*want.value = unescape(cells[i])
	}
	for o := graph.OutcomeDenied; o <= graph.OutcomeAllowed; o++ {
		if r.Decision == o.String() {
			return nil
		}
	}
	return fmt.Errorf("%q is not a decision", r.Decision)
}
