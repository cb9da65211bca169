package benchcmd

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/bench/chart"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/trial"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

// A trialReport holds the settings and the result of a trial. It is the output of --json and --out.
type trialReport struct {
	Summary string `json:"summary"`
	*trial.Report
	Skipped       []skipped `json:"skipped"`
	NotComparable []string  `json:"not_comparable"`

	// lacksStores is true if queries were skipped because pemba has no copy of their OpenFGA stores.
	lacksStores bool

	Time      time.Time `json:"time"`
	Commit    string    `json:"commit"`
	API       trial.API `json:"api"`
	PeerAddr  string    `json:"peer_addr"`
	PembaAddr string    `json:"pemba_addr"`

	// File is the name of the --queries file. It is empty if the queries were generated.
	File    string  `json:"file,omitempty"`
	Rate    float64 `json:"max_rate"`
	Callers int     `json:"callers"`
}

// A skipped counts the input items that a trial left out for one reason.
type skipped struct {
	What  string `json:"message"`
	Count int    `json:"count"`
}

func (r *trialReport) nameOf(side trial.Side) string {
	if side == trial.Peer {
		return string(r.API)
	}
	return "pemba"
}

// status returns an error that sets the command's exit status, or nil for success.
func (r *trialReport) status() error {
	switch {
	case r.Abort != nil:
		hint := "if that server is healthy, and the errors are expected, raise --max-error-ratio or --timeout"
		if r.Abort.Side == trial.Pemba {
			hint = `make sure that "pemba migrate" has copied the data; ` + hint
		}
		return &cli.HintError{Err: fmt.Errorf("the trial has stopped, because %s", r.abortText()), Hint: hint}
	case r.Different > 0:
		return cli.ExitStatus(cli.ExitNo)
	case r.Timed == 0 || r.Unverified > 0 || r.OnlyPembaFailed > 0 || r.lacksStores:
		return cli.ExitStatus(cli.ExitInconclusive)
	}
	return nil
}

func (r *trialReport) abortText() string {
	a := r.Abort
	return fmt.Sprintf("%d of the last %d requests to %s failed, most recently with %s", a.Failed, a.Requests, r.nameOf(a.Side), cli.OneLine(a.Last))
}

// summary returns the first sentence of the report.
func (r *trialReport) summary() cli.Text {
	style := cli.Plain
	if r.Equal == r.Queries && r.Queries > 0 {
		style = cli.Good
	}
	verb := "were"
	if r.Equal == 1 {
		verb = "was"
	}
	text := style.Textf("%s of %s %s equal", numfmt.Thousands(r.Equal), numfmt.Count(int64(r.Queries), "answer"), verb)

	separator := " ("
	for _, part := range []struct {
		n     int
		word  string
		style cli.Style
	}{{r.Different, "different", cli.Bad}, {r.Changing, "changing", cli.Caution}, {r.Failed, "failed", cli.Caution}, {r.Unverified, "unverified", cli.Caution}} {
		if part.n > 0 {
			text = cli.Join(text, separator, part.style.Textf("%s %s", numfmt.Thousands(part.n), part.word))
			separator = ", "
		}
	}
	if separator == ", " {
		text = cli.Join(text, ")")
	}

	if r.Timed == 0 && r.Different > 0 {
		return cli.Join(text, ".")
	}
	if r.Timed == 0 {
		return cli.Join(text, fmt.Sprintf(", because %s and pemba have not both answered any query.", r.API))
	}
	return cli.Join(text, fmt.Sprintf("; %s took %s at the p50 and %s at the p99, and pemba took %s and %s.",
		r.API, timeText(r.Peer.P50), timeText(r.Peer.P99), timeText(r.Pemba.P50), timeText(r.Pemba.P99)))
}

// Cautions returns the sentences that say why the trial is incomplete.
func (r *trialReport) Cautions() (all []string) {
	if r.Abort != nil {
		all = append(all, "The trial stopped, because "+r.abortText()+".")
	}
	if r.Unsent > 0 {
		all = append(all, fmt.Sprintf("The trial ended early, and left out the last %s of the file.", numfmt.Count(int64(r.Unsent), "request")))
	}
	if r.Unverified > 0 {
		all = append(all, "Unverified answers have differed, but the trial ended before it knew whether they really do. "+
			"Unless errors were the cause, let it run to its end, raise --rate, or leave out long lists with --op check.")
	}
	return all
}

// notComparable returns the reasons why comparing the two servers' latencies may be misleading.
func (r *trialReport) notComparable() []string {
	var all []string
	if r.Timed > 0 {
		all = append(all, fmt.Sprintf("Each latency includes the way to its server, with any proxy and TLS. The fastest answers took %s from %s and %s from pemba, "+
			"so the distance accounts for at most that.", timeText(r.Peer.Min), r.API, timeText(r.Pemba.Min)))
	}
	all = append(all,
		fmt.Sprintf("%s may have other traffic and other hardware. The trial sent %s queries per second, and shows neither server's capacity.",
			r.API, numfmt.Thousands(float64(r.Queries)/max(r.Seconds, 1))),
		fmt.Sprintf("The caches of %s and of its database hold what its own traffic has put there, and may have seen these queries before. "+
			"Its cached answers may be stale, and pemba's cache never changes an answer.", r.API),
		"A single node of pemba needs no network for a consistent answer. In a cluster, such an answer costs a round trip between nodes.")
	switch {
	case r.File == "":
		all = append(all, "The queries are generated from pemba's copy. They are not your traffic, generating them has warmed pemba's cache, "+
			"and their checks never name an object that only "+string(r.API)+" has.")
	case r.API == trial.SpiceDBAPI:
		all = append(all, "The items of a batch are sent one by one. Tokens and cursors are dropped, so a request with a token is sent with minimize_latency, "+
			"and each page of a list becomes its first page.")
	default:
		all = append(all, "The items of a batch are sent one by one, and all requests use the HTTP API, which is slower than gRPC on both servers.")
	}
	if r.Timed < r.Queries {
		all = append(all, "The p50 and the p99 leave out every query that either server has failed, including its timeouts.")
	}
	return all
}

// Tables returns the summary tables, which the report shows before the list of differences.
func (r *trialReport) Tables() []table {
	if r.Queries == 0 {
		return nil
	}
	return []table{r.permissionTable(), r.slowestTable()}
}

func (r *trialReport) permissionTable() table {
	peer := string(r.API)
	t := table{
		Title:       "Permissions",
		Keys:        2,
		TextColumns: 2,
		Header: []string{"permission", "operation", "asked", "equal", "different", "changing", "failed", "unverified",
			peer + " p50", "pemba p50", peer + " p99", "pemba p99"},
	}

	for _, p := range r.Permissions {
		row := []string{p.Name, string(p.Op), numfmt.Thousands(p.Queries), numfmt.Thousands(p.Equal)}
		for _, n := range []int{p.Different, p.Changing, p.Failed, p.Unverified} {
			row = append(row, textIf(n > 0, numfmt.Thousands(n)))
		}
		for _, us := range []int64{p.Peer.P50, p.Pemba.P50, p.Peer.P99, p.Pemba.P99} {
			row = append(row, textIf(p.Timed > 0, timeText(us)))
		}

		t.add(row...)
		t.paint("different", cli.Bad)
		for _, column := range []string{"changing", "failed", "unverified"} {
			t.paint(column, cli.Caution)
		}
	}
	t.dropEmptyColumns()

	if r.Changing > 0 {
		t.note("Changing answers differed at first, but did not stay the same for %.0f seconds. Writes during the trial and stale caches cause that.",
			trial.ConfirmTime.Seconds())
	}
	if r.UnevenLists > 0 {
		t.note("The equal answers include %s with other entries on each side, where all checks agree and pemba's list is correct. "+
			"Either %s cut or misreported its list, both servers filled a page, or a wildcard covers the entries.", numfmt.Count(int64(r.UnevenLists), "list"), peer)
	}
	for _, s := range r.Skipped {
		t.note("The trial skipped %s: %s.", s.What, numfmt.Thousands(s.Count))
	}
	return t
}

// textIf returns text if hasValue is true, and "" otherwise.
func textIf(hasValue bool, text string) string {
	if hasValue {
		return text
	}
	return ""
}

func (r *trialReport) slowestTable() table {
	t := table{Title: "The slowest queries on each server", TextColumns: 1, Header: []string{"query", string(r.API), "pemba"}}
	for _, s := range r.Slowest {
		t.add(s.Query, cmp.Or(s.Peer.Error, timeText(s.Peer.Took)), cmp.Or(s.Pemba.Error, timeText(s.Pemba.Took)))
		if s.Peer.Error != "" {
			t.paint(string(r.API), cli.Bad)
		}
		if s.Pemba.Error != "" {
			t.paint("pemba", cli.Bad)
		}
	}
	return t
}

// Failures returns a sentence for each kind of failed request.
func (r *trialReport) Failures() (all []string) {
	for _, g := range r.Errors {
		noun := "error"
		if g.IsTimeout {
			noun = "timeout"
		}
		all = append(all, fmt.Sprintf("%s had %s (%s), the first for %s: %s",
			r.nameOf(g.Side), numfmt.Count(int64(g.Requests), noun), g.Code, cli.OneLine(g.Query), cli.OneLine(g.Message)))
	}
	return all
}

// WhyCommand returns the command that explains a difference in more detail.
func (r *trialReport) WhyCommand(d trial.Difference) string {
	words := []string{"pemba", "why", d.Check.Object.String(), d.Check.Permission, nativeSubject(d.Check).String()}
	if d.Tenant != "" {
		words = append(words, "--tenant", d.Tenant)
	}
	if d.Context != "" {
		words = append(words, "--context", d.Context)
	}
	for _, t := range d.Contextual {
		words = append(words, "--contextual-tuple", t)
	}
	if r.PembaAddr != cli.DefaultAddr {
		words = append(words, "--addr", r.PembaAddr)
	}
	for i := range words {
		words[i] = cli.ShellWord(words[i])
	}
	return strings.Join(words, " ")
}

// Origin describes where the difference d was found and what caused it. It returns "" if there are no such
// details.
func (r *trialReport) Origin(d trial.Difference) string {
	var parts []string
	if d.List != "" {
		parts = append(parts, fmt.Sprintf("This is an entry of %q.", d.List))
	}
	if c := d.Contradiction; c != nil {
		parts = append(parts, fmt.Sprintf("The list contradicts %s.", numfmt.Count(int64(c.Entries), "check")))
		if c.Advice != "" {
			parts = append(parts, c.Advice)
		}
	}
	if d.Rejection != "" {
		parts = append(parts, fmt.Sprintf("The subject gains access at the cutover, because %s answers with the error %q.", r.API, cli.OneLine(d.Rejection)))
	}
	if nativeSubject(d.Check).ID == trial.Anybody {
		parts = append(parts, "The subject represents anyone that no tuple names.")
	}
	if d.Model != "" {
		parts = append(parts, "The request and the explanation use the model "+d.Model+". The command always uses the newest model.")
	}
	return strings.Join(parts, " ")
}

// print prints the report as text or JSON, and saves it to the files named by --out and --html. It attempts
// all three outputs even if one fails.
func (r *trialReport) print(stdio *cli.IO, o *trialOptions) error {
	var outErr, pageErr error
	if o.out != "" {
		outErr = writeJSON(o.out, r)
	}
	if o.html != "" {
		pageErr = renderPage(o.html, "trial.html", r)
	}
	if stdio.JSON {
		return cmp.Or(cli.PrintJSON(stdio.Out, r), outErr, pageErr)
	}
	return cmp.Or(r.printText(stdio.Out), outErr, pageErr)
}

func (r *trialReport) printText(w io.Writer) error {
	// Errors can be ignored below, because the Buffer keeps the first one and Flush returns it.
	out := cli.NewBuffer(w)
	_ = cli.Println(out, r.summary())
	for _, text := range r.Cautions() {
		_ = cli.Println(out, cli.Caution.Text(text))
	}
	for _, t := range r.Tables() {
		_ = t.print(out)
	}
	if len(r.Differences) > 0 {
		_ = cli.Println(out, "\n", cli.Heading.Textf("Differences (%s)", numfmt.Count(int64(len(r.Differences)), "check")))
	}
	for i, d := range r.Differences {
		if i > 0 {
			fmt.Fprintln(out)
		}
		_ = cli.Println(out, cli.Bad.Text("different:"), " ", r.headline(d))
		details := cli.Escape(r.Origin(d), "") + "\n" + d.Explanation + "\n$ " + cli.Escape(r.WhyCommand(d), "")
		fmt.Fprintln(out, "  "+strings.ReplaceAll(strings.TrimLeft(details, "\n"), "\n", "\n  "))
	}
	printList(out, "Errors", r.Failures())
	printList(out, "What is not comparable", r.NotComparable)
	return out.Flush()
}

// headline states a difference in one line.
func (r *trialReport) headline(d trial.Difference) cli.Text {
	check := cli.Escape(d.Query, "")
	if d.Contradiction != nil {
		return cli.Join(check, " is ", decisionText(d.Pemba), " by both servers, but ", r.ListVerdict(d))
	}
	return cli.Join(check, " is ", decisionText(d.Peer), " by ", string(r.API), " and ", decisionText(d.Pemba), " by pemba")
}

// ListVerdict describes how pemba's list contradicts the check in d. d.Contradiction must not be nil.
func (r *trialReport) ListVerdict(d trial.Difference) string {
	if d.Contradiction.Listed == trial.Denied {
		return "pemba's list omits it"
	}
	return "pemba's list has it as " + string(d.Contradiction.Listed)
}

var decisionStyles = map[trial.Decision]cli.Style{trial.Allowed: cli.Good, trial.Denied: cli.Bad, trial.Rejected: cli.Bad, trial.Conditional: cli.Caution}

func decisionText(d trial.Decision) cli.Text { return decisionStyles[d].Text(string(d)) }

func printList(out *cli.Buffer, title string, items []string) {
	if len(items) > 0 {
		_ = cli.Println(out, "\n", cli.Heading.Text(title))
	}
	var list cli.Table
	for _, item := range items {
		list.Add("-", item)
	}
	_ = list.Print(out)
}

// Chart returns a chart of the latencies. Its SVG is empty if nothing was timed.
func (r *trialReport) Chart() figure {
	if r.Timed == 0 {
		return figure{}
	}
	group := func(name string, pemba, peer int64) chart.Group {
		return chart.Group{Name: name, Values: []float64{float64(pemba) / 1000, float64(peer) / 1000}}
	}
	bars := chart.Bars{
		Title:    "How long did an answer take?",
		Names:    []string{"pemba", string(r.API)},
		Axis:     linear("milliseconds"),
		Groups:   []chart.Group{group("p50", r.Pemba.P50, r.Peer.P50), group("p99", r.Pemba.P99, r.Peer.P99)},
		Format:   func(ms float64) string { return timeText(1000 * ms) },
		IsNarrow: true,
	}
	return newFigure(bars.SVG(), "Shorter is better. Both servers got the same queries from the same client, one right after the other.")
}
