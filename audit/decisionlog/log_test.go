package decisionlog

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

var request = Request{Time: 1799141400000123456, Caller: "app", Tenant: "shop", Token: "pt1_x", Consistency: "any"}

func checkOf(id string) *Entry {
	return &Entry{Object: tuple.Object{Type: "doc", ID: id}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"}, Outcome: Denied, Reads: 26}
}

func add(l *Log, entries ...*Entry) {
	b := l.Begin(&request)
	for _, e := range entries {
		b.Add(e)
	}
	b.End()
}

func written(t *testing.T, c Config, entries ...*Entry) string {
	t.Helper()
	var out strings.Builder
	l := New(&out, c)
	add(l, entries...)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// readAll parses a log, which must be valid. It returns the checks and the number of lines that the log
// reports as dropped.
func readAll(t *testing.T, text string) (checks []Line, dropped uint64) {
	t.Helper()
	for l, err := range Read(strings.NewReader(text), "log", func(w string) { t.Error(w) }) {
		if err != nil {
			t.Fatal(err)
		}
		dropped += l.Dropped
		if l.Kind == KindCheck {
			checks = append(checks, l)
		}
	}
	return checks, dropped
}

func TestLog_WritesTheDocumentedFields(t *testing.T) {
	conditional, failed := checkOf("b"), checkOf("c")
	conditional.Outcome, conditional.Missing, conditional.Context = Conditional, []string{"a", "b"}, map[string]any{"pin": "secret"}
	failed.Outcome, failed.Error = Failed, "QUERY_LIMIT_EXCEEDED"
	got := written(t, Config{}, checkOf("a"), conditional, failed,
		&Entry{List: "subjects", Type: "user", Object: tuple.Object{Type: "doc", ID: "a"}, Permission: "view", Outcome: Listed, Reads: 3},
		&Entry{Path: []string{"a.b/1", "a.c/2"}, Permission: "a.b.get", Subject: tuple.Subject{Type: "userAccount", ID: "u"}, Outcome: Allowed})
	want := strings.ReplaceAll(`@"object":"doc:a","permission":"view","subject":"user:ann","decision":"denied","reads":26}
@"object":"doc:b","permission":"view","subject":"user:ann","context_omitted":true,"decision":"conditional","missing_context":["a","b"],"reads":26}
@"object":"doc:c","permission":"view","subject":"user:ann","decision":"error","error_reason":"QUERY_LIMIT_EXCEEDED","reads":26}
@"list":"subjects","type":"user","object":"doc:a","permission":"view","count":0,"reads":3}
@"object":"a.b/1","ancestors":["a.c/2"],"permission":"a.b.get","subject":"userAccount:u","decision":"allowed"}
`, "@", `{"time":"2027-01-05T09:30:00.000123456Z","caller":"app","tenant":"shop","consistency_token":"pt1_x","consistency":"any",`)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// Every check must produce one line of valid JSON, and a valid check must survive the round trip.
func FuzzLog_RoundTrip(f *testing.F) {
	for _, id := range []string{`a"b\c`, `\u0041`, "é日本😀", "a[b]@c:d", "a\u2028b", "\n\x00", "\xff", "", strings.Repeat(`"`, 5000)} {
		f.Add(id)
	}
	f.Fuzz(func(t *testing.T, id string) {
		e := checkOf(id)
		e.Subject.ID, e.Context = id, map[string]any{"n": json.Number("12345678901234567890")}
		e.Contextual = []tuple.Tuple{
			{Object: e.Object, Relation: "viewer", Subject: e.Subject, Caveat: "c", Context: `{"a":"\""}`, ExpireTime: unixnano.Expiry(5e18)},
		}
		isValid := e.Contextual[0].Validate() == nil
		if !isValid {
			e.Outcome, e.Error = Failed, "INVALID_FIELD"
		}
		text := written(t, Config{Context: true}, e)
		got, err := Parse(text)
		if err != nil || strings.Count(text, "\n") != 1 || !utf8.ValidString(text) {
			t.Fatalf("%v: %q", err, text)
		}
		want := Line{
			Time: time.Unix(0, request.Time), Caller: "app", Tenant: "shop", Token: "pt1_x", Consistency: "any", Decision: "denied", Share: 1,
			Object: e.Object, Permission: "view", Subject: e.Subject, Context: `{"n":12345678901234567890}`, Contextual: e.Contextual,
		}
		if diff := cmp.Diff(want, got); isValid && diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
}

func TestLog_OmitsContextThatCannotBeSentAgain(t *testing.T) {
	for size, isOmitted := range map[int]bool{tuple.MaxContextLen: false, tuple.MaxContextLen + 1: true} {
		e := checkOf("a")
		e.Context = map[string]any{"a": strings.Repeat("<", size-len(`{"a":""}`))}
		checks, _ := readAll(t, written(t, Config{Context: true}, e))
		if got := checks[0]; got.IsContextOmitted != isOmitted || isOmitted != (got.Context == "") {
			t.Errorf("%d bytes: omitted is %v, and %d bytes are recorded", size, got.IsContextOmitted, len(got.Context))
		}
	}
}

// In plain digits, a number that the check rejected as rounded would be accepted in a replay.
func TestLog_MarksRoundedNumbers(t *testing.T) {
	e := checkOf("a")
	e.Context = map[string]any{"id": 1e18}

	checks, _ := readAll(t, written(t, Config{Context: true}, e))
	if got, want := checks[0].Context, `{"id":1e+18}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSample(t *testing.T) {
	sample, err := ParseSample("allowed=0.25,denied=1,list=0")
	if err != nil {
		t.Fatal(err)
	}
	var n [numOutcomes]int
	for range 10_000 {
		for o := range numOutcomes {
			if sample.selects(o) {
				n[o]++
			}
		}
	}
	if n[Allowed] < 2000 || n[Allowed] > 3000 || n[Denied] != 10_000 || n[Failed] != 10_000 || n[Listed] != 0 {
		t.Errorf("got %v", n)
	}
	if got := written(t, Config{Sample: sample}, &Entry{Outcome: Allowed}); !strings.Contains(got, `"sample_ratio":0.25`) {
		t.Errorf("got %s", got)
	}
	for _, text := range []string{"allowed", "allowed=2", "allowed=NaN", "denied=-1", "alowed=1", "denied=1,denied=0", "denied=1,"} {
		if _, err := ParseSample(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestLog_DropsLinesWhileAPipeIsBlocked(t *testing.T) {
	r, w := io.Pipe()
	l := New(w, Config{})
	const callers, each = 4, 20_000 // 14 MB
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for range each {
				add(l, checkOf("a"))
			}
		})
	}
	all.Wait()
	go func() {
		_ = l.Close()
		<-l.done
		w.Close()
	}()
	text, _ := io.ReadAll(r)
	checks, dropped := readAll(t, string(text))
	if dropped == 0 || dropped != l.Dropped() || len(checks)+int(dropped) != callers*each || cap(l.buffer) != bufferBytes {
		t.Errorf("%d lines, %d reported as dropped, %d counted, a buffer of %d bytes", len(checks), dropped, l.Dropped(), cap(l.buffer))
	}
}

// A disk is a writer that accepts only a limited number of bytes.
type disk struct {
	bytes.Buffer
	// free supplies the number of bytes that each write may store.
	free chan int
}

func (d *disk) Write(data []byte) (int, error) {
	if free, ok := <-d.free; ok && free < len(data) {
		d.Buffer.Write(data[:free])
		return free, syscall.ENOSPC
	}
	return d.Buffer.Write(data)
}

func TestLog_StaysValidAfterAFullDisk(t *testing.T) {
	d, failures := &disk{free: make(chan int)}, make(chan error, 10)
	l := New(d, Config{OnError: func(err error) { failures <- err }})
	add(l, checkOf("whole"), checkOf("cut"), checkOf("lost"), checkOf("lost"))
	d.free <- 250
	if err := <-failures; !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v", err)
	}
	add(l, checkOf("lost"))
	d.free <- 3
	add(l, checkOf("later"))
	close(d.free)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	checks, dropped := readAll(t, d.String())
	var ids []string
	for _, c := range checks {
		ids = append(ids, c.Object.ID)
	}
	if fmt.Sprint(ids) != "[whole cut later]" || dropped != 3 || l.Dropped() != 3 || len(failures) > 0 {
		t.Errorf("%d dropped, %d more failures:\n%s", l.Dropped(), len(failures), d)
	}
}

func TestOpen_RotatesWithinTheSize(t *testing.T) {
	name := filepath.Join(t.TempDir(), "log")
	harness.WriteFile(t, name, `{"time":"2027-01`)
	next := 0
	for _, n := range []int{1, 1, 2000} {
		l, err := Open(name, MinSize, Config{})
		if err != nil {
			t.Fatal(err)
		}
		for range n {
			add(l, checkOf(fmt.Sprint(next)))
			next++
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		var text []byte
		for _, file := range []string{name + ".1", name} {
			if info, err := os.Stat(file); err == nil && info.Mode() != 0o600 {
				t.Errorf("%s has the mode %s", file, info.Mode())
			}
			data, _ := os.ReadFile(file)
			text = append(text, data...)
		}
		checks, _ := readAll(t, string(text))
		if len(text) > MinSize || (len(checks) < next && len(text) < MinSize/2) {
			t.Errorf("%d of %d lines in %d bytes", len(checks), next, len(text))
		}
		for i, c := range checks {
			if want := fmt.Sprint(next - len(checks) + i); c.Object.ID != want {
				t.Fatalf("line %d is about %s, want %s", i, c.Object.ID, want)
			}
		}
	}
}

func TestRotatingFile_BeginsAgainAfterItIsMoved(t *testing.T) {
	name := filepath.Join(t.TempDir(), "log")
	r := &rotatingFile{name: name, limit: MinSize}
	defer r.close()
	for i, move := range []func() error{
		func() error { return nil },
		func() error { return os.Remove(name) },
		func() error { return os.Rename(name, name+".old") },
		func() error { return errors.Join(os.Rename(name, name+".old"), os.WriteFile(name, nil, 0o644)) }, // imitates logrotate
	} {
		if err := move(); err != nil {
			t.Fatal(err)
		}
		_, err := fmt.Fprintln(r, i)
		if got, _ := os.ReadFile(name); err != nil || string(got) != fmt.Sprintln(i) {
			t.Fatalf("step %d: the file has %q, %v", i, got, err)
		}
	}
}
