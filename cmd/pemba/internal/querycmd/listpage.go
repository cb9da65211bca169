package querycmd

import (
	"bufio"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A list prints the results of a list of objects or subjects as they arrive. If the stream breaks, the
// list continues from its cursor in a new stream.
type list struct {
	env         *cli.Env
	options     *listOptions
	contextual  []*pb.Tuple
	consistency *pb.Consistency

	// name formats the ID of a result as an object or a subject.
	name func(id string) string

	// subjects is set if the results are subjects and not objects.
	subjects bool

	out *bufio.Writer

	// last is the latest message, or nil if none has arrived yet.
	last listPart

	// cursor is the position after the last result.
	cursor string

	// count covers all streams so far, and earlierCount only those before the current one.
	count, earlierCount listCount

	// failed is set if a result could not be decided.
	failed bool
}

// A listPart is one message of a list of objects or subjects.
type listPart interface {
	GetCursor() string
	countResponse
	GetToken() string
	GetDecisionTime() *timestamppb.Timestamp
}

// A listResult is one object or subject in a list.
type listResult interface {
	GetId() string
	GetDecision() pb.Decision
	GetMissingContext() []string
	GetError() *pb.Error
}

func newList(env *cli.Env, o *listOptions) (*list, error) {
	consistency, err := o.Message()
	if err != nil {
		return nil, err
	}
	contextual, err := o.tuples()
	return &list{
		env: env, options: o, contextual: contextual, consistency: consistency,
		out: bufio.NewWriter(env.Data()), cursor: o.Cursor,
	}, err
}

// prepareNextStream reports whether results remain to be requested. If an earlier stream has delivered
// some, it prepares the list to continue after them.
func (l *list) prepareNextStream() bool {
	if l.last == nil {
		return true
	}
	l.earlierCount = l.count
	// The cursor determines the revision, so the request must not have a consistency.
	l.consistency = nil
	limitReached := l.options.Limit > 0 && l.remaining() == 0
	return l.cursor != "" && !limitReached
}

// remaining returns the limit for the next stream. It returns 0 if there is no --limit.
func (l *list) remaining() uint32 {
	return l.options.Limit - uint32(min(l.count.Results, int64(l.options.Limit)))
}

// handlePart prints the results of one message, and records its cursor and counts.
func handlePart[R listResult](l *list, part listPart, results []R) error {
	l.last = part
	l.cursor = part.GetCursor()
	l.count = l.earlierCount.plus(part)
	for _, r := range results {
		if err := l.print(r); err != nil {
			return err
		}
	}
	return l.out.Flush()
}

func (l *list) print(r listResult) error {
	l.failed = l.failed || r.GetError() != nil
	name := l.name(r.GetId())
	if l.env.JSON {
		return cli.PrintJSON(l.out, l.jsonListed(name, r))
	}
	if e := r.GetError(); e != nil {
		if err := l.out.Flush(); err != nil {
			return err
		}
		_, err := fmt.Fprintf(l.env.Err, "pemba: %s: %s\n", name, itemError(e))
		return err
	}
	_, _ = l.out.WriteString(name)
	switch r.GetDecision() {
	case pb.Decision_DECISION_CONDITIONAL:
		_, _ = l.out.WriteString("  conditional on " + strings.Join(r.GetMissingContext(), ", "))
	case pb.Decision_DECISION_DENIED:
		_, _ = l.out.WriteString("  except")
	}
	return l.out.WriteByte('\n')
}

// end takes the error of the stream. It prints the summary and the cursor that follow the last result,
// and returns the error of the command.
func (l *list) end(err error) error {
	if err != nil {
		return cli.WithCursor(err, l.last != nil, l.cursor)
	}
	if l.options.count {
		l.failed = l.count.Undecided > 0
	}
	if l.env.JSON {
		if err := cli.PrintJSON(l.env.Out, l.summary()); err != nil {
			return err
		}
	} else if l.options.count {
		fmt.Fprintln(l.env.Out, l.count.Results)
		l.count.explain(l.env.Err)
	}
	if l.cursor != "" && !l.options.count {
		fmt.Fprintf(l.env.Err, "more: --cursor %s\n", l.cursor)
	}
	if l.failed {
		return cli.ExitStatus(cli.ExitError)
	}
	return nil
}

// A listSummary is the last line of a list in the output of --json.
type listSummary struct {
	listCount
	Token  string `json:"token"`
	Time   string `json:"decision_time"`
	Cursor string `json:"cursor,omitempty"`
}

func (l *list) summary() listSummary {
	s := listSummary{listCount: l.count, Cursor: l.cursor}
	if l.last != nil {
		s.Token = l.last.GetToken()
		s.Time = l.last.GetDecisionTime().AsTime().Format(time.RFC3339Nano)
	}
	return s
}

// A listedJSON is one result of a list in the output of --json.
type listedJSON struct {
	Object   string     `json:"object,omitempty"`
	Subject  string     `json:"subject,omitempty"`
	Decision string     `json:"decision,omitempty"`
	Missing  []string   `json:"missing_context,omitempty"`
	Error    *errorJSON `json:"error,omitempty"`
}

// An errorJSON says why a result could not be decided.
type errorJSON struct {
	Reason  string `json:"reason"`
	Message string `json:"message"`
	Fix     string `json:"fix,omitempty"`
}

func (l *list) jsonListed(name string, r listResult) listedJSON {
	j := listedJSON{Object: name}
	if l.subjects {
		j = listedJSON{Subject: name}
	}
	if e := r.GetError(); e != nil {
		j.Error = &errorJSON{Reason: e.GetReason(), Message: e.GetMessage(), Fix: e.GetFix()}
		return j
	}
	j.Decision = cli.DecisionName(r.GetDecision())
	j.Missing = r.GetMissingContext()
	return j
}
