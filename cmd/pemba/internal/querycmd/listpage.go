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

// list prints the results of a list as they arrive, and can continue after an interruption.
type list struct {
	env         *cli.Env
	options     *listOptions
	contextual  []*pb.Tuple
	consistency *pb.Consistency
	name        func(id string) string // the text of a result
	subjects    bool                   // results are subjects, not objects

	out    *bufio.Writer
	last   listPart  // nil = nothing has come yet
	cursor string    // behind the last result
	before listCount // of the streams before this one
	count  listCount // of all streams
	failed bool      // a result could not be decided
}

// listPart is what the messages of both lists have in common.
type listPart interface {
	GetCursor() string
	countResponse
	GetToken() string
	GetDecisionTime() *timestamppb.Timestamp
}

// listed is one result of either list.
type listed interface {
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
		out: bufio.NewWriter(env.Out), cursor: o.Cursor,
	}, err
}

// complete reports whether all requested results have arrived.
func (l *list) complete() bool {
	if l.last == nil {
		return false
	}
	l.before, l.consistency = l.count, nil // the cursor names the view
	return l.cursor == "" || l.options.Limit > 0 && l.remaining() == 0
}

// remaining is the limit of the next stream, 0 = none.
func (l *list) remaining() uint32 {
	return l.options.Limit - uint32(min(l.count.Results, int64(l.options.Limit)))
}

// handlePart prints the results of one message.
func handlePart[R listed](l *list, part listPart, results []R) error {
	l.last, l.cursor, l.count = part, part.GetCursor(), l.before.with(part)
	for _, r := range results {
		if err := l.print(r); err != nil {
			return err
		}
	}
	return l.out.Flush()
}

func (l *list) print(r listed) error {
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
	l.out.WriteString(name)
	switch r.GetDecision() {
	case pb.Decision_DECISION_CONDITIONAL:
		l.out.WriteString("  conditional on " + strings.Join(r.GetMissingContext(), ", "))
	case pb.Decision_DECISION_DENIED:
		l.out.WriteString("  except")
	}
	return l.out.WriteByte('\n')
}

// end prints what follows the last result. err is the error of the flow.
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

// listSummary is the last line of a list with --json.
type listSummary struct {
	listCount
	Token  string `json:"token"`
	Time   string `json:"decision_time"`
	Cursor string `json:"cursor,omitempty"`
}

func (l *list) summary() listSummary {
	s := listSummary{listCount: l.count, Cursor: l.cursor}
	if l.last != nil {
		s.Token, s.Time = l.last.GetToken(), l.last.GetDecisionTime().AsTime().Format(time.RFC3339Nano)
	}
	return s
}

// listedJSON is a result as commands print it with --json.
type listedJSON struct {
	Object   string     `json:"object,omitempty"`
	Subject  string     `json:"subject,omitempty"`
	Decision string     `json:"decision,omitempty"`
	Missing  []string   `json:"missing_context,omitempty"`
	Error    *errorJSON `json:"error,omitempty"`
}

// errorJSON is why a result could not be decided.
type errorJSON struct {
	Reason  string `json:"reason"`
	Message string `json:"message"`
	Fix     string `json:"fix,omitempty"`
}

func (l *list) jsonListed(name string, r listed) listedJSON {
	j := listedJSON{Object: name}
	if l.subjects {
		j = listedJSON{Subject: name}
	}
	if e := r.GetError(); e != nil {
		j.Error = &errorJSON{e.GetReason(), e.GetMessage(), e.GetFix()}
		return j
	}
	j.Decision, j.Missing = cli.DecisionName(r.GetDecision()), r.GetMissingContext()
	return j
}
