package querycmd

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/tuple"
)

// A list prints the results of "pemba list objects" or "pemba list subjects" as they arrive.
type list struct {
	env *cli.Env
	// name formats the ID of a result as an object or a subject.
	name func(id string) string
	// subjects is set if the results are subjects and not objects.
	subjects bool
	// onlyCounts is set if the results are counted and not printed.
	onlyCounts bool
	// page is filled in by the client as results arrive. It holds the cursor and the consistency token.
	page client.PageInfo
}

// A listSummary is the last line of a list in the output of --json.
type listSummary struct {
	Results int       `json:"count"`
	Token   string    `json:"consistency_token"`
	Time    time.Time `json:"decision_time,omitzero"`
	// IsComplete is false if --limit has ended the list early.
	IsComplete bool     `json:"complete"`
	Omitted    int      `json:"omitted_count,omitempty"`
	Missing    []string `json:"missing_context,omitempty"`
}

// printAll prints the results, followed by a summary and notes. It returns exit status 2 if any result could
// not be evaluated.
func (l *list) printAll(s *cli.Servers, results iter.Seq2[client.ListResult, error]) error {
	out := cli.NewBuffer(l.env.Data())
	count := 0
	excluded := 0
	unusual := map[string]int{}
	var status error
	for r, err := range results {
		if err != nil {
			return cmp.Or(out.Flush(), s.WrapError(err))
		}
		count++
		if r.Err != nil {
			status = cli.ExitStatus(cli.ExitError)
		}
		if l.onlyCounts {
			unusual[kindOf(r)]++
			excluded += len(r.ExcludedIDs)
		} else if err := l.print(out, r); err != nil {
			return err
		}
	}

	if l.env.JSON {
		// Flush reports the error of this write.
		_ = cli.PrintJSON(out, listSummary{
			Results:    count,
			Token:      l.page.ConsistencyToken,
			Time:       l.page.DecisionTime,
			IsComplete: l.page.Cursor == "",
			Omitted:    l.page.OmittedCount,
			Missing:    l.page.MissingContext,
		})
	} else if l.onlyCounts {
		fmt.Fprintln(out, count)
	}
	if err := out.Flush(); err != nil {
		return err
	}

	delete(unusual, "")
	for _, kind := range slices.Sorted(maps.Keys(unusual)) {
		cli.PrintProblem(l.env.Err, fmt.Sprintf("of these, %s: %d", kind, unusual[kind]))
	}
	if excluded > 0 {
		cli.PrintProblem(l.env.Err, fmt.Sprintf("exceptions to the wildcard: %d", excluded))
	}
	noteOmitted(l.env.IO, l.page.OmittedCount, l.page.MissingContext)
	cli.NoteLimit(l.env.IO, l.page)
	return status
}

// noteOmitted prints a note if a list omitted conditional results. The note gives their number and explains
// how to include them.
func noteOmitted(stdio *cli.IO, count int, missing []string) {
	if count > 0 {
		const note = "conditional results omitted: %d; set %s in --context, or add --include-conditional"
		cli.PrintProblem(stdio.Err, fmt.Sprintf(note, count, strings.Join(missing, ", ")))
	}
}

// kindOf classifies a result for the notes that --count prints: undecided, wildcard or conditional. It
// returns "" for an ordinary result.
func kindOf(r client.ListResult) string {
	switch {
	case r.Err != nil:
		return "undecided"
	case r.ID == tuple.Wildcard:
		return "the wildcard"
	case r.Decision == client.Conditional:
		return "conditional on missing context"
	}
	return ""
}

func (l *list) print(out *cli.Buffer, r client.ListResult) error {
	name := l.name(r.ID)
	failure, isFailed := errors.AsType[*client.Error](r.Err)
	switch {
	case l.env.JSON:
		return cli.PrintJSON(out, l.jsonListed(name, r))
	case isFailed:
		if err := out.Flush(); err != nil {
			return err
		}
		cli.PrintFailure(l.env.Err, name+": "+withFix(failure.Message, failure.Fix))
		return nil
	case r.Decision == client.Conditional:
		return cli.Println(out, name, conditionText(r.MissingContext), l.exceptionsText(r))
	case len(r.ExcludedIDs) > 0:
		return cli.Println(out, name, l.exceptionsText(r))
	}
	_, err := fmt.Fprintln(out, name)
	return err
}

// excludedNames returns the sorted names of the subjects that a wildcard excludes.
func (l *list) excludedNames(r client.ListResult) []string {
	var names []string
	for _, id := range r.ExcludedIDs {
		names = append(names, l.name(id))
	}
	slices.Sort(names)
	return names
}

// exceptionsText returns the suffix that lists the subjects excluded from a wildcard, such as "except
// user:kim user:rex". It separates them with spaces, because an ID can contain a comma.
func (l *list) exceptionsText(r client.ListResult) cli.Text {
	if len(r.ExcludedIDs) == 0 {
		return cli.Join()
	}
	return cli.Join("  ", cli.Bad.Text("except"), " ", strings.Join(l.excludedNames(r), " "))
}

// conditionText returns the suffix for a conditional result, such as "conditional on hour".
func conditionText(missing []string) cli.Text {
	return cli.Join("  ", cli.Caution.Text("conditional"), " on ", strings.Join(missing, ", "))
}

// A listedJSON is one result of a list in the output of --json.
type listedJSON struct {
	Object   string     `json:"object,omitempty"`
	Subject  string     `json:"subject,omitempty"`
	Excluded []string   `json:"excluded_ids,omitempty"`
	Decision string     `json:"decision,omitempty"`
	Missing  []string   `json:"missing_context,omitempty"`
	Error    *errorJSON `json:"error,omitempty"`
}

// An errorJSON says why a result could not be decided.
type errorJSON struct {
	Reason  client.Reason `json:"reason"`
	Message string        `json:"message"`
	Fix     string        `json:"fix,omitempty"`
}

func (l *list) jsonListed(name string, r client.ListResult) listedJSON {
	j := listedJSON{Object: name}
	if l.subjects {
		j = listedJSON{Subject: name, Excluded: slices.Sorted(slices.Values(r.ExcludedIDs))}
	}
	if e, isFailed := errors.AsType[*client.Error](r.Err); isFailed {
		j.Error = &errorJSON{Reason: e.Reason, Message: e.Message, Fix: e.Fix}
		return j
	}
	j.Decision = r.Decision.String()
	j.Missing = r.MissingContext
	return j
}
