package trial

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/bench"
)

const (
	// MaxQueries limits the number of queries in a trial, which keeps its memory use to about 1 GiB.
	MaxQueries = 1_000_000

	// maxLine is the maximum length of an input line, in bytes. It is large because OpenFGA logs each
	// response on the same line as its request.
	maxLine = 16 << 20
)

// A File holds the queries of one input.
type File struct {
	Queries []Query

	// Skipped counts the parts of the input that will not be sent. Its keys are descriptions, such as
	// "requests that are neither checks nor lists".
	Skipped map[string]int
}

// Drop removes the queries that satisfy the predicate, and counts them in f.Skipped under the given
// description.
func (f *File) Drop(what string, match func(Query) bool) {
	before := len(f.Queries)
	f.Queries = slices.DeleteFunc(f.Queries, match)
	if len(f.Queries) < before {
		f.Skipped[what] += before - len(f.Queries)
	}
}

// A skip is a parse error that causes one line to be skipped, instead of failing the whole input. Its text is
// used as a key of File.Skipped.
type skip string

func (s skip) Error() string { return string(s) }

const (
	skipOtherMethod skip = "requests that are neither checks nor lists"
	skipUnreadable  skip = "requests that cannot be read, perhaps because their lines were cut or wrapped"
)

// A logFormat describes the request log of OpenFGA or of SpiceDB.
type logFormat struct {
	api API

	// marker is a substring that identifies the log lines that contain a request.
	marker string

	// parse returns the queries in a request line. A batch request yields several. Errors other than those of
	// type skip are counted as skipUnreadable.
	parse func(line []byte) ([]Query, error)

	// advice tells the user how to make the peer write this log.
	advice string
}

var logFormats = []logFormat{
	{OpenFGAAPI, `"raw_request"`, parseOpenFGALine, "OpenFGA logs its requests with --log-level info, which is the default"},
	{SpiceDBAPI, "grpc.request.content", parseSpiceDBLine, "SpiceDB logs the content of its requests only with --grpc-log-requests-enabled"},
}

// Read parses the queries in r, in order, for a peer with the given API. The name identifies the input in
// error messages.
//
// The input is normally the peer's request log, in JSON or text format. Log lines without a request are
// ignored. Alternatively, the input may consist entirely of lines from pemba's decision log and plain checks
// such as "doc:readme view user:ann".
func Read(r io.Reader, name string, api API) (*File, error) {
	logged := &File{Skipped: map[string]int{}}
	plain := &File{Skipped: map[string]int{}}
	isLog := false
	// malformed is the first error from parsing the input as plain queries. It is ignored if the input turns
	// out to be a request log.
	var malformed error

	in := bufio.NewReaderSize(r, maxLine)
	for number, isLast := 1, false; !isLast; number++ {
		line, err := in.ReadSlice('\n')
		if errors.Is(err, bufio.ErrBufferFull) {
			return nil, fmt.Errorf("%s:%d: the line is longer than %d MiB; remove it", name, number, maxLine>>20)
		}
		isLast = errors.Is(err, io.EOF)
		if err != nil && !isLast {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}

		switch i := slices.IndexFunc(logFormats, func(f logFormat) bool { return bytes.Contains(line, []byte(f.marker)) }); {
		case i >= 0:
			queries, err := logFormats[i].parse(line)
			if logFormats[i].api != api && len(queries) > 0 {
				return nil, fmt.Errorf("%s is a log of %s, but --source names the API of %s; "+
					"it takes a URL for OpenFGA, and HOST:PORT for SpiceDB", name, logFormats[i].api, api)
			}
			isLog = true
			logged.add(queries, err)
		case !isLog && malformed == nil:
			if err := plain.addPlain(string(line), isLast, api); err != nil {
				malformed = fmt.Errorf("%s:%d: %w", name, number, err)
			}
		}

		if len(logged.Queries)+len(plain.Queries) > MaxQueries {
			return nil, fmt.Errorf("%s has more than %d queries; use a part of it, such as its first %d lines", name, MaxQueries, number-1)
		}
	}

	switch {
	case isLog:
		return logged, nil
	case malformed != nil && len(plain.Queries) == 0:
		format := logFormats[slices.IndexFunc(logFormats, func(f logFormat) bool { return f.api == api })]
		return nil, fmt.Errorf("%s has no requests from %s, and is not a list of queries (%w); "+
			"decompress the log if necessary, and unwrap the JSON of a log collector, for example with jq -r .log; %s", name, api, malformed, format.advice)
	case malformed != nil:
		return nil, malformed
	}
	return plain, nil
}

// add adds the result of parsing one line.
func (f *File) add(queries []Query, err error) {
	if err != nil {
		why, _ := errors.AsType[skip](err)
		f.Skipped[string(cmp.Or(why, skipUnreadable))]++
	}
	f.Queries = append(f.Queries, queries...)
}

// addPlain parses a line of a decision log, or a plain check, and adds it to f. isUnfinished is true if the
// line has no final newline, and so may be truncated.
func (f *File) addPlain(text string, isUnfinished bool, api API) error {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	if text == "" || strings.HasPrefix(text, "//") {
		return nil
	}
	line, err := decisionlog.Parse(text)
	switch {
	case isUnfinished && (err != nil || text[0] != '{'):
		f.add(nil, skip("last lines without a newline, which may be truncated"))
	case err != nil:
		return err
	case line.Kind != decisionlog.KindCheck:
		f.add(nil, skip("lines of the decision log that are not checks"))
	case api == SpiceDBAPI && len(line.Contextual) > 0:
		f.add(nil, skip("checks with contextual tuples, which SpiceDB does not have"))
	default:
		f.add([]Query{{
			Op:         bench.Check,
			Tenant:     line.Tenant,
			Model:      line.Model,
			Object:     line.Object,
			Permission: line.Permission,
			Subject:    line.Subject,
			Context:    line.Context,
			Contextual: line.Contextual,
		}}, nil)
	}
	return nil
}
