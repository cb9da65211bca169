package opscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/api/native"
	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// NewAuditCommand returns the command "pemba audit".
func NewAuditCommand(env *cli.Env) *cobra.Command {
	options := &auditOptions{env: env}
	cmd := env.AddClientFlags(&cobra.Command{
		Use:   "audit",
		Short: "Print the audit trail of all changes and rejected calls",
		Long: `Print the cluster's audit trail, oldest first: every change to tuples, schemas, tenants, members
and IAM data, and every rejected call. A rejected call had no valid credentials or was not
authorized; a denied check is a normal result and is not recorded. "+ TUPLE" is a tuple that is
new or has a new caveat or expiry, "- TUPLE" is one that was deleted or replaced. "tokens" are
the consistency tokens before and after a write, for "pemba tuple undo". "reason" is the
--reason of the change. "authorized by" is a permission check that was part of the write; it
shows on whose behalf the caller acted. For other data, "changed" means created, updated or
deleted. Values of IAM data are never recorded.

With --json, each line is an AuditRecord of the API. Some lines have a cursor, which --cursor takes
to continue after that record on any node. If the connection drops, the command resumes.

--data-dir reads the trail of a stopped node, for example after its cluster was lost. It
contains all changes, and the calls that this node rejected.`,
		Example: `  pemba audit --since 2h --caller ops --object document:readme
  pemba audit --json --follow --cursor "$(cat cursor)"
  pemba audit --data-dir /var/lib/pemba --tenant _iam --since 2026-05-04T12:00:00Z`,
		Args: cli.ExactArgs(0),
	})

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if options.dir != "" {
			if err := cli.RejectFlags(cmd, "with --data-dir", append(cli.ConnectionFlags, "follow")...); err != nil {
				return err
			}
			return options.readDir(cmd.Context())
		}
		return env.WithServers(options.run)(cmd, args)
	}

	f := cmd.Flags()
	f.Var(&options.since, "since", "only records at or after this `TIME`: 2h ago, or for example 2026-05-04T12:00:00Z")
	f.Var(&options.until, "until", "only records before this `TIME`")
	f.StringVar(&options.caller, "caller", "", "only records for this `CALLER`: the name of a key or certificate, or an IAM subject")
	f.StringVar(&options.object, "object", "", "only writes whose tuples or checks have this object or subject, `TYPE:ID`")
	f.StringVar(&options.tenant, "tenant", "", "only records of the tenant with this `NAME`; _iam has the IAM data, _pemba the members (default: all)")
	f.StringVar(&options.cursor, "cursor", "", "only records after this `CURSOR`")
	f.BoolVar(&options.follow, "follow", false, "print new records as they are written, until Ctrl-C")
	f.StringVar(&options.dir, "data-dir", "", "read the data `DIRECTORY` of a stopped node instead of querying a server")
	return cmd
}

// auditOptions holds the flags of "pemba audit" and the state of its output.
type auditOptions struct {
	env            *cli.Env
	since, until   cli.TimeFlag
	caller, object string
	tenant, cursor string
	follow         bool
	dir            string

	out *cli.Buffer
	// missing lists the nodes that were unreachable when the previous page was read. It is used to avoid
	// repeating the same warning for every page.
	missing []string
}

// run streams the audit trail from a server. If the stream breaks, it resumes after the last printed record.
func (o *auditOptions) run(ctx context.Context, s *cli.Servers, _ []string) error {
	object, err := o.checkFilter()
	if err != nil {
		return err
	}

	o.out = cli.NewBuffer(o.env.Out)
	stream := &client.Stream[pb.AuditServiceClient, pb.ReadAuditTrailRequest, pb.ReadAuditTrailResponse]{
		Stub:   pb.NewAuditServiceClient,
		Method: pb.AuditServiceClient.ReadAuditTrail,
		Handle: o.print,
		// Messages can be very large, because a transaction is never split across messages.
		CallOptions: []grpc.CallOption{grpc.MaxCallRecvMsgSize(1 << 30)},
		NextRequest: func() *pb.ReadAuditTrailRequest {
			r := &pb.ReadAuditTrailRequest{
				Tenant:    o.tenant,
				Caller:    o.caller,
				Cursor:    o.cursor,
				Follow:    o.follow,
				StartTime: o.since.Proto(),
				EndTime:   o.until.Proto(),
			}
			if o.object != "" {
				r.Object = &pb.Object{Type: object.Type, Id: object.ID}
			}
			return r
		},
		IdleTimeout: max(s.Timeout, cli.WatchIdleTimeout),
	}
	if o.follow {
		stream.Kind = client.Endless
	}

	if err := cli.Receive(ctx, s, stream); err != nil {
		return cli.ResumeFrom("--cursor", o.cursor, err)
	}
	return nil
}

// checkFilter validates the flags that select records, and returns the object in --object.
func (o *auditOptions) checkFilter() (tuple.Object, error) {
	if !o.until.IsZero() && !o.until.After(o.since.Time) {
		return tuple.Object{}, errors.New("--until must be later than --since")
	}
	if o.object == "" {
		return tuple.Object{}, nil
	}
	return tuple.ParseObject(o.object)
}

// readDir prints the audit trail in the data directory of a stopped node.
func (o *auditOptions) readDir(ctx context.Context) error {
	if _, err := o.checkFilter(); err != nil {
		return err
	}
	if err := cluster.CheckFormat(o.dir); err != nil {
		return err
	}
	dir := filepath.Join(o.dir, "audit")
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("--data-dir %s: there is no audit trail in it", o.dir)
	}
	trail, err := audit.Open(dir, audit.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	o.out = cli.NewBuffer(o.env.Out)
	q := audit.Query{Since: o.since.Time, Until: o.until.Time, Tenant: o.tenant, Caller: o.caller, Object: o.object, From: o.cursor}
	for {
		page, err := trail.Read(ctx, q, nil)
		if err != nil {
			return err
		}
		if err := o.print(native.AuditResponse(page, nil)); err != nil || page.End {
			return err
		}
		q.From = page.Next
	}
}

// print prints a page of records and advances o.cursor past it.
func (o *auditOptions) print(page *pb.ReadAuditTrailResponse) error {
	missing := page.GetUnreachableNodeIds()
	if !slices.Equal(missing, o.missing) && len(missing) > 0 {
		cli.PrintProblem(o.env.Err, "no answer from "+strings.Join(missing, ", ")+", whose rejected calls are missing")
	}
	o.missing = missing
	for i, r := range page.GetRecords() {
		var err error
		switch {
		case !o.env.JSON:
			err = cli.Print(o.out, recordText(new(recordFrom(r))))
		case i < len(page.GetRecords())-1:
			err = cli.PrintSparseMessage(o.out, r)
		default:
			err = cli.PrintMessageWith(o.out, r, "cursor", page.GetCursor())
		}
		if err != nil {
			return err
		}
	}
	o.cursor = page.GetCursor()
	return o.out.Flush()
}

// gapText describes which records are missing from the audit trail. r must be a record of kind audit.Gap.
func gapText(r *audit.Record) string {
	switch {
	case r.Revision == 0:
		return "records up to this time were deleted before they were read"
	case r.Tenant != "":
		return fmt.Sprintf("no records of the revisions %d to %d of %s", r.After+1, r.Revision, r.Tenant)
	}
	return fmt.Sprintf("no records of the revisions %d to %d", r.After+1, r.Revision)
}

// recordText formats an audit record for display. It escapes the fields that API clients control, so that a
// client cannot forge what looks like another record.
func recordText(original *audit.Record) cli.Text {
	record := new(*original)
	record.Caller = cli.Escape(record.Caller, "")
	record.Message = cli.Escape(record.Message, "")

	var out strings.Builder
	fmt.Fprintf(&out, "%s ", record.Time.Format("2006-01-02T15:04:05.000Z07:00"))
	switch record.Kind {
	case audit.Gap:
		return cli.Join(out.String(), cli.Caution.Text(gapText(record)), "\n")
	case audit.Replica, audit.Export, audit.Backup, audit.Credential:
		fmt.Fprintf(&out, "%s from %s: %s %s%s\n", record.Caller, cmp.Or(record.Address, record.Node),
			record.Kind, cmp.Or(record.Message, record.Tenant, "of the cluster"), repeatedText(record))
		return cli.Plain.Text(out.String())
	case audit.KeysFile:
		fmt.Fprintf(&out, "keys file of %s: %s\n", record.Node, record.Message)
		return cli.Plain.Text(out.String())
	case audit.Rejected:
		// When too many calls are rejected, the server logs only a count. Such a record may have no caller,
		// address or method.
		text := cli.Join(out.String(), cmp.Or(record.Caller, "a caller"), " from ", cmp.Or(record.Address, "some address"), " was ", cli.Bad.Text("rejected"),
			" by ", record.Node, ": ", cmp.Or(record.Method, "some method"), " ", record.Code)
		if record.Message != "" {
			text = cli.Join(text, ", ", record.Message)
		}
		return cli.Join(text, repeatedText(record), "\n")
	}

	out.WriteString(record.Caller)
	if record.Address != "" {
		out.WriteString(" from " + record.Address)
	}
	if record.Kind == audit.TimeChange {
		fmt.Fprintf(&out, ": %s, revision %d\n", record.Message, record.Revision)
		return cli.Plain.Text(out.String())
	}

	fmt.Fprintf(&out, ": %s %s, revision %d\n", kindTexts[record.Kind], record.Tenant, record.Revision)
	for _, check := range record.Checks {
		out.WriteString("  authorized by " + cli.Escape(check, "") + "\n")
	}
	if record.Reason != "" {
		out.WriteString("  reason " + cli.Escape(record.Reason, "") + "\n")
	}
	if record.IsMetadataCut {
		out.WriteString("  metadata (cut) " + cli.Escape(record.Metadata, "") + "\n")
	} else if record.Metadata != "" {
		out.WriteString("  metadata " + cli.Escape(record.Metadata, "") + "\n")
	}
	if record.TokenAfter != "" {
		fmt.Fprintf(&out, "  tokens %s %s\n", record.TokenBefore, record.TokenAfter)
	}

	text := cli.Plain.Text(out.String())
	for _, c := range record.Deleted {
		text = append(text, cli.Join("  ", cli.Bad.Text("- "+c), "\n")...)
	}
	for _, c := range record.Written {
		text = append(text, cli.Join("  ", cli.Good.Text("+ "+c), "\n")...)
	}
	for _, line := range describeChanges(record) {
		text = append(text, cli.Join("  ", cli.Escape(line, ""), "\n")...)
	}
	return text
}

// repeatedText returns a suffix such as " (3 times until 12:00:00)" if r summarizes several identical calls.
// Otherwise it returns "".
func repeatedText(r *audit.Record) string {
	if r.Count <= 1 {
		return ""
	}
	return fmt.Sprintf(" (%d times until %s)", r.Count, r.Last.Format(time.TimeOnly))
}

var kindTexts = map[audit.Kind]string{
	audit.Write:        "write to",
	audit.CreateTenant: "create tenant",
	audit.DeleteTenant: "delete tenant",
	audit.Recover:      "recover the cluster",
}

var recordKinds = map[pb.AuditRecord_Kind]audit.Kind{
	pb.AuditRecord_KIND_KEYS_FILE:     audit.KeysFile,
	pb.AuditRecord_KIND_WRITE:         audit.Write,
	pb.AuditRecord_KIND_CREATE_TENANT: audit.CreateTenant,
	pb.AuditRecord_KIND_DELETE_TENANT: audit.DeleteTenant,
	pb.AuditRecord_KIND_RECOVER:       audit.Recover,
	pb.AuditRecord_KIND_TIME_RESET:    audit.TimeChange,
	pb.AuditRecord_KIND_REJECTED:      audit.Rejected,
	pb.AuditRecord_KIND_GAP:           audit.Gap,
	pb.AuditRecord_KIND_REPLICATE:     audit.Replica,
	pb.AuditRecord_KIND_EXPORT:        audit.Export,
	pb.AuditRecord_KIND_BACKUP:        audit.Backup,
	pb.AuditRecord_KIND_CREDENTIAL:    audit.Credential,
}

// recordFrom converts an audit record from its protobuf form to an audit.Record, in which tuples are strings.
func recordFrom(message *pb.AuditRecord) audit.Record {
	record := audit.Record{
		ID:                 message.GetId(),
		Kind:               recordKinds[message.GetKind()],
		Time:               message.GetEventTime().AsTime(),
		Revision:           message.GetRevision(),
		Tenant:             message.GetTenant(),
		Caller:             message.GetCaller(),
		Address:            message.GetCallerAddress(),
		RequestID:          message.GetRequestId(),
		Records:            message.GetRecordKeys(),
		Schema:             message.GetSchema(),
		Event:              message.GetIamEvent(),
		After:              message.GetGapStartRevision(),
		TokenBefore:        message.GetStartToken(),
		TokenAfter:         message.GetEndToken(),
		Message:            message.GetTimeResetMessage(),
		CorrelationID:      message.GetCorrelationId(),
		Reason:             message.GetChangeReason(),
		Metadata:           message.GetMetadataJson(),
		IsMetadataCut:      message.GetKind() == pb.AuditRecord_KIND_WRITE && !message.GetMetadataComplete(),
		HasOmittedContexts: message.GetKind() == pb.AuditRecord_KIND_WRITE && !message.GetContextsComplete(),
	}

	for _, c := range message.GetChecks() {
		check := &pb.Tuple{Object: c.GetObject(), Relation: c.GetPermission(), Subject: c.GetSubject()}
		record.Checks = append(record.Checks, tuplepb.From(check).String())
	}
	for _, t := range message.GetDeletedTuples() {
		record.Deleted = append(record.Deleted, tuplepb.From(t).String())
	}
	for _, t := range message.GetWrittenTuples() {
		record.Written = append(record.Written, tuplepb.From(t).String())
	}

	if c := message.GetKeysFile(); c != nil {
		record.Node = c.GetNodeId()
		record.Message = c.GetMessage()
	}
	if c := message.GetCall(); c != nil {
		record.Node = c.GetNodeId()
		record.Method = c.GetMethod()
		record.Code = c.GetCodeName()
		record.Reason = c.GetErrorReason()
		record.Message = c.GetMessage()
		record.Count = int(c.GetCount())
		if c.GetLastTime() != nil {
			record.Last = c.GetLastTime().AsTime()
		}
	}
	return record
}
