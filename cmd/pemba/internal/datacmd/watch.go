package datacmd

import (
	"bufio"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func newTupleWatchCommand(env *cli.Env) *cobra.Command {
	w := &watch{env: env}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "watch",
		Short: "Print changes of tuples and schemas as they happen",
		Long: `Print changes as they happen, until Ctrl-C. All revisions are complete, in order and
without gaps. "+ TUPLE" is a tuple that is new or has a new caveat or expiry, "- TUPLE" is a
deleted tuple, and "schema changed" a new schema. When a tuple expires, nothing is printed
until the cluster deletes it.
With --tokens, "token TOKEN" follows each revision. Such a line also appears from time to
time without changes; everything up to this token has been printed.

The watch starts now or, with --from, after the revision of a token. If the connection
breaks, it resumes automatically. When it ends, it prints the token to resume from to
standard error. With --json, each revision is one line with its token.`,
		Example: `  pemba tuple watch
  pemba tuple watch --from $(pemba tuple export --out all.tuples) --types doc,folder --json`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error { return w.run(ctx, s) })
	cmd.Flags().StringVar(&w.startToken, "from", "", "start after the revision of this `TOKEN`")
	cmd.Flags().StringSliceVar(&w.types, "types", nil, "only changes of objects of these `TYPES`, separated by commas")
	cmd.Flags().StringVar(&w.filter, "filter", "", "only changes of tuples that match this `FILTER`, for example @user:eve")
	cmd.Flags().BoolVar(&w.tokens, "tokens", false, "print the consistency token of each revision")
	return cmd
}

// watch is "pemba tuple watch" with its flags. It prints each revision when the revision is complete.
type watch struct {
	env    *cli.Env
	types  []string
	filter string
	tokens bool

	// startToken is the token after which the next stream begins. It starts as the value of --from.
	startToken string

	out           *bufio.Writer
	filterMessage *pb.TupleFilter

	// completeToken is the token up to which all changes have been printed, and printedToken is the
	// last token that has appeared in the output.
	completeToken, printedToken string

	// changes and schemaChanged hold what has arrived of the current revision.
	changes       []*pb.TupleChange
	schemaChanged bool
}

func (w *watch) run(ctx context.Context, s *cli.Servers) error {
	filter, err := cli.OptionalFilter(w.filter)
	if err != nil {
		return err
	}
	w.filterMessage = filter
	w.out = bufio.NewWriter(w.env.Out)
	stream := &cli.Stream[pb.TupleServiceClient, pb.WatchRequest, pb.WatchResponse]{
		Client: pb.NewTupleServiceClient, Method: pb.TupleServiceClient.Watch,
		NextRequest: w.request, Handle: w.handle,
		IdleTimeout: max(s.Timeout, cli.WatchIdleTimeout), OnDisconnect: w.reportDisconnect, Retry: cli.RetryForever,
	}
	err = stream.Run(ctx, s)
	return cli.ResumeFrom(w.completeToken, err)
}

// clearRevision forgets what has arrived of the current revision.
func (w *watch) clearRevision() {
	w.changes = w.changes[:0]
	w.schemaChanged = false
}

func (w *watch) request() *pb.WatchRequest {
	// The server sends an incomplete revision again.
	w.clearRevision()
	return &pb.WatchRequest{Tenant: w.env.Tenant, From: w.startToken, ObjectTypes: w.types, Filter: w.filterMessage}
}

func (w *watch) reportDisconnect(err error) {
	why := ""
	if err != nil {
		why = ": " + cli.FormatError(err)
	}
	fmt.Fprintf(w.env.Err, "pemba: the watch was interrupted and resumes%s\n", why)
}

// handle collects the changes in one message. A message with a token completes the revision, which is
// then printed.
func (w *watch) handle(reply *pb.WatchResponse) error {
	w.changes = append(w.changes, reply.GetChanges()...)
	w.schemaChanged = w.schemaChanged || reply.GetSchemaChanged()
	if reply.GetToken() == "" {
		return nil
	}
	err := w.print(reply.GetToken())
	w.clearRevision()
	if err == nil {
		err = w.out.Flush()
	}
	w.startToken = reply.GetToken()
	w.completeToken = reply.GetToken()
	return err
}

// print prints the current revision, which ends at token.
func (w *watch) print(token string) error {
	empty := len(w.changes) == 0 && !w.schemaChanged
	if empty && token == w.printedToken {
		return nil
	}
	if w.env.JSON {
		w.printedToken = token
		return cli.PrintJSON(w.out, jsonRevision(w.changes, w.schemaChanged, token))
	}
	if w.schemaChanged {
		_, _ = w.out.WriteString("schema changed\n")
	}
	for _, c := range w.changes {
		sign := "+ "
		if c.GetOperation() == pb.TupleChange_OPERATION_DELETED {
			sign = "- "
		}
		_, _ = w.out.WriteString(sign)
		_, _ = w.out.WriteString(cli.TupleFrom(c.GetTuple()).String())
		_ = w.out.WriteByte('\n')
	}
	if w.tokens {
		w.printedToken = token
		_, _ = w.out.WriteString("token " + token + "\n")
	}
	return nil
}

// revisionJSON is a revision as watch prints it with --json.
type revisionJSON struct {
	Changes []changeJSON `json:"changes,omitempty"`
	Schema  bool         `json:"schema_changed,omitempty"`
	Token   string       `json:"token"`
}

type changeJSON struct {
	// Operation is "touched" or "deleted".
	Operation string        `json:"operation"`
	Tuple     cli.TupleJSON `json:"tuple"`
}

func jsonRevision(changes []*pb.TupleChange, schema bool, token string) revisionJSON {
	r := revisionJSON{Schema: schema, Token: token}
	for _, c := range changes {
		j := changeJSON{Operation: "touched", Tuple: cli.TupleToJSON(cli.TupleFrom(c.GetTuple()))}
		if c.GetOperation() == pb.TupleChange_OPERATION_DELETED {
			j.Operation = "deleted"
		}
		r.Changes = append(r.Changes, j)
	}
	return r
}
