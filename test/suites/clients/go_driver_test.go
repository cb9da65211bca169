//go:build external

package clients

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// A goDriver runs driver commands with the Go client. The comments on its methods document the commands for
// the drivers of all languages. The other drivers also support "elapse SECONDS", which advances their
// monotonic clocks.
type goDriver struct {
	filter *client.RowFilter
	ctx    context.Context
	client *client.Client
	// edgeAddr and edgeKey configure the next client that connect creates.
	edgeAddr, edgeKey string
	// gatewayToken is sent as a header by the next client that connect creates.
	gatewayToken string
}

func runGoDriver(ctx context.Context, in io.ReadCloser, out io.WriteCloser) {
	defer in.Close()
	defer out.Close()
	d := &goDriver{ctx: ctx}
	commands := map[string]func([]string) (string, error){
		"connect": d.connect, "check": d.check, "checks": d.checks, "batch": d.batch, "explain": d.explain, "write": d.write, "purge": d.purge,
		"list": d.list, "objects": d.objects, "subjects": d.subjects, "read": d.read, "watch": d.watch, "authorized": d.authorized,
		"filter": d.rowFilter, "page": d.page,
		"tagged": d.tagged, "traced": d.traced, "empty": d.empty, "many": d.many, "edge": d.edge, "expand": d.expand,
		"remove": d.remove, "gateway": d.gateway, "request": d.request,
	}
	for lines := bufio.NewScanner(in); lines.Scan(); {
		words := strings.Fields(lines.Text())
		fmt.Fprintln(out, orError(commands[words[0]](words[1:])))
	}
	if d.client != nil {
		d.client.Close()
	}
}

// orError returns result if err is nil. Otherwise it returns "error", followed by the error's reason if it
// has one.
func orError(result string, err error) string {
	if err == nil {
		return result
	}
	if e, ok := errors.AsType[*client.Error](err); ok {
		return strings.TrimSpace("error " + string(e.Reason))
	}
	return "refused"
}

func userOf(id string) tuple.Subject    { return tuple.Subject{Type: "user", ID: id} }
func documentOf(id string) tuple.Object { return tuple.Object{Type: "document", ID: id} }
func number(text string) int            { return harness.Must(strconv.Atoi(text)) }

// connect runs the command "connect TENANT SECONDS KEY ADDR...", which replaces the client. If KEY is "-",
// the client has no key. If it is "@FILE", the client gets its key from a function that reads FILE.
func (d *goDriver) connect(args []string) (string, error) {
	config := client.Config{
		Tenant: args[0], Timeout: time.Duration(number(args[1])) * time.Second, Key: strings.Trim(args[2], "-"), Addrs: args[3:], ReadYourWrites: true,
		Edge: d.edgeAddr, EdgeKey: d.edgeKey,
	}
	config.Headers = func(ctx context.Context) map[string]string {
		headers, _ := ctx.Value(headersKey{}).(map[string]string)
		return headers
	}
	if token := d.gatewayToken; token != "" {
		config.Headers = func(context.Context) map[string]string { return map[string]string{"X-Gateway-Token": token} }
	}
	if file, isFile := strings.CutPrefix(config.Key, "@"); isFile {
		config.Key = ""
		config.KeyFunc = func(context.Context) (string, error) {
			key, err := os.ReadFile(file)
			return string(key), err
		}
	}
	c, err := client.Dial(config)
	if err != nil {
		return "", err
	}
	if d.client != nil {
		d.client.Close()
	}
	d.client = c
	return "ok", nil
}

// edge runs the command "edge ADDR KEY", which sets the edge address and edge key for future clients. "-"
// means none.
func (d *goDriver) edge(args []string) (string, error) {
	d.edgeAddr, d.edgeKey = strings.Trim(args[0], "-"), strings.Trim(args[1], "-")
	return "ok", nil
}

// gateway runs the command "gateway TOKEN", which makes future clients send the header X-Gateway-Token.
func (d *goDriver) gateway(args []string) (string, error) {
	d.gatewayToken = args[0]
	return "ok", nil
}

// expand runs the command "expand DOCUMENT". It expands the view permission through the client's generic RPC
// method.
func (d *goDriver) expand(args []string) (string, error) {
	tenant, _ := client.InternalOf(d.client).Effective("", client.Any())
	request := &pb.ExpandRequest{Tenant: tenant, Object: &pb.Object{Type: "document", Id: args[0]}, Permission: "view"}
	_, err := pb.NewPermissionServiceClient(d.client.RetryingConn()).Expand(d.ctx, request)
	return "ok", err
}

// check runs the command "check DOCUMENT PERMISSION USER [HOUR]". It returns the decision and whether that
// counts as allowed.
func (d *goDriver) check(args []string) (string, error) {
	request := client.Check{Object: documentOf(args[0]), Permission: args[1], Subject: userOf(args[2])}
	if len(args) > 3 {
		request.Context = map[string]any{"hour": number(args[3])}
	}
	result, err := d.client.Decide(d.ctx, request)
	return fmt.Sprint(result.Decision, " ", result.Allowed()), err
}

// checks runs the command "checks USER DOCUMENT/PERMISSION...". It sends the checks concurrently and returns
// their results.
func (d *goDriver) checks(args []string) (string, error) {
	results := make([]string, len(args)-1)
	var running sync.WaitGroup
	for i, arg := range args[1:] {
		document, permission, _ := strings.Cut(arg, "/")
		running.Go(func() {
			isAllowed, err := d.client.Check(d.ctx, client.Check{Object: documentOf(document), Permission: permission, Subject: userOf(args[0])})
			results[i] = orError(strconv.FormatBool(isAllowed), err)
		})
	}
	running.Wait()
	return strings.Join(results, ", "), nil
}

// tagged runs the command "tagged USER DOCUMENT...". It checks the view permission on the documents
// concurrently, each with the request ID req-DOCUMENT, and returns the results.
func (d *goDriver) tagged(args []string) (string, error) {
	results := make([]string, len(args)-1)
	var running sync.WaitGroup
	for i, document := range args[1:] {
		running.Go(func() {
			ctx := metadata.AppendToOutgoingContext(d.ctx, "x-request-id", "req-"+document)
			isAllowed, err := d.client.Check(ctx, client.Check{Object: documentOf(document), Permission: "view", Subject: userOf(args[0])})
			results[i] = orError(strconv.FormatBool(isAllowed), err)
		})
	}
	running.Wait()
	return strings.Join(results, ", "), nil
}

// headersKey is the context key for the headers that the client's header callback returns.
type headersKey struct{}

// traced runs the command "traced TRACEPARENT DOCUMENT USER". It checks the view permission while the
// client's header callback returns the given traceparent header.
func (d *goDriver) traced(args []string) (string, error) {
	ctx := context.WithValue(d.ctx, headersKey{}, map[string]string{"traceparent": args[0]})
	isAllowed, err := d.client.Check(ctx, client.Check{Object: documentOf(args[1]), Permission: "view", Subject: userOf(args[2])})
	return strconv.FormatBool(isAllowed), err
}

// empty runs the command "empty". It returns the results of an empty batch, an empty write, and a write with
// only a precondition.
func (d *goDriver) empty([]string) (string, error) {
	batch, batchErr := d.client.BatchCheck(d.ctx, nil)
	write, writeErr := d.client.Write(d.ctx, client.WriteRequest{})
	_, err := d.client.Write(d.ctx, client.WriteRequest{IfAbsent: []tuple.Filter{{Type: "document", ID: "none"}}})
	return fmt.Sprintf("%d %s, +%d -%d %s, %s", len(batch.Results), cmp.Or(batch.ConsistencyToken, "none"),
		write.Created, write.Deleted, cmp.Or(write.ConsistencyToken, "none"), orError("accepted", err)), cmp.Or(batchErr, writeErr)
}

// many runs the command "many USER N", which checks the view permission on N documents (d0, d1 and so on) in
// one batch. It returns the number of results, the number of allowed results, and the token.
func (d *goDriver) many(args []string) (string, error) {
	var request []client.Check
	for i := range number(args[1]) {
		request = append(request, client.Check{Object: documentOf(fmt.Sprint("d", i)), Permission: "view", Subject: userOf(args[0])})
	}
	result, err := d.client.BatchCheck(d.ctx, request)
	allowed := slices.DeleteFunc(slices.Clone(result.Results), func(r client.BatchCheckResult) bool { return !r.Allowed() })
	return fmt.Sprint(len(result.Results), " ", len(allowed), " ", result.ConsistencyToken), err
}

// batch runs the command "batch", which is like "checks" but sends all checks in one call.
func (d *goDriver) batch(args []string) (string, error) {
	var request []client.Check
	for _, arg := range args[1:] {
		document, permission, _ := strings.Cut(arg, "/")
		request = append(request, client.Check{Object: documentOf(document), Permission: permission, Subject: userOf(args[0])})
	}
	result, err := d.client.BatchCheck(d.ctx, request)
	var results []string
	for _, r := range result.Results {
		results = append(results, orError(strconv.FormatBool(r.Allowed()), r.Err))
	}
	return strings.Join(results, ", "), err
}

// explain runs the command "explain DOCUMENT USER". It returns the decision and the first line of the
// explanation.
func (d *goDriver) explain(args []string) (string, error) {
	e, err := d.client.Explain(d.ctx, client.Check{Object: documentOf(args[0]), Permission: "view", Subject: userOf(args[1])})
	line, _, _ := strings.Cut(e.Text, "\n")
	return fmt.Sprint(e.Decision, " ", line), err
}

// writeOf returns a write that applies an operation, such as "touch", to some tuples.
func writeOf(operation string, tuples ...tuple.Tuple) client.WriteRequest {
	return map[string]client.WriteRequest{
		"create": {Create: tuples}, "touch": {Touch: tuples}, "delete": {Delete: tuples}, "replace": {Replace: tuples},
	}[operation]
}

func viewerOf(document, user string) tuple.Tuple {
	return tuple.Tuple{Object: documentOf(document), Relation: "viewer", Subject: userOf(user)}
}

// write runs the command "write OPERATION DOCUMENT USER [ABSENT]", which changes a viewer tuple. If ABSENT is
// given, the write requires that this document has no tuples. It returns the numbers of created and deleted
// tuples, and the token.
func (d *goDriver) write(args []string) (string, error) {
	request := writeOf(args[0], viewerOf(args[1], args[2]))
	if len(args) > 3 {
		request.IfAbsent = []tuple.Filter{{Type: "document", ID: args[3]}}
	}
	result, err := d.client.Write(d.ctx, request)
	return fmt.Sprintf("+%d -%d %s", result.Created, result.Deleted, result.ConsistencyToken), err
}

// authorized runs the command
//
//	authorized OPERATION DOCUMENT USER ACTOR HOUR CONTEXTUAL DOCUMENT/PERMISSION...
//
// which changes a viewer tuple only if ACTOR has all the listed permissions. HOUR is the caveat context. A
// contextual tuple makes ACTOR a viewer of the document CONTEXTUAL. Pass "-" to omit OPERATION, HOUR or
// CONTEXTUAL. The output is the same as for "write", except that NOT_ALLOWED is followed by the field that
// the error names.
func (d *goDriver) authorized(args []string) (string, error) {
	var request client.WriteRequest
	if args[0] != "-" {
		request = writeOf(args[0], viewerOf(args[1], args[2]))
	}
	for _, arg := range args[6:] {
		document, permission, _ := strings.Cut(arg, "/")
		check := client.Check{Object: documentOf(document), Permission: permission, Subject: userOf(args[3])}
		if args[4] != "-" {
			check.Context = map[string]any{"hour": number(args[4])}
		}
		if args[5] != "-" {
			check.ContextualTuples = []tuple.Tuple{viewerOf(args[5], args[3])}
		}
		request.IfAllowed = append(request.IfAllowed, check)
	}
	result, err := d.client.Write(d.ctx, request)
	if e, ok := errors.AsType[*client.Error](err); ok && client.IsNotAllowed(e) {
		return "error NOT_ALLOWED " + e.Field, nil
	}
	return fmt.Sprintf("+%d -%d %s", result.Created, result.Deleted, result.ConsistencyToken), err
}

// purge runs the command "purge [DOCUMENT]", which deletes a document's tuples. It returns their number and
// the token.
func (d *goDriver) purge(args []string) (string, error) {
	deletion, err := d.client.DeleteMatching(d.ctx, client.DeleteMatchingRequest{Filter: tuple.Filter{Type: "document", ID: strings.Join(args, "")}})
	return fmt.Sprintf("-%d %s", deletion.DeletedCount, deletion.ConsistencyToken), err
}

// remove runs the command "remove TYPE ID safe|dry|gain", which deletes an object. It returns the objects of
// the deleted tuples, the objects of the kept tuples, and the token.
func (d *goDriver) remove(args []string) (string, error) {
	request := client.DeleteObjectRequest{Object: tuple.Object{Type: args[0], ID: args[1]}, DryRun: args[2] == "dry", AllowAccessGain: args[2] == "gain"}
	r, err := d.client.DeleteObject(d.ctx, request)
	deleted := commaList(r.DeletedTuples, func(t tuple.Tuple) string { return t.Object.ID })
	kept := commaList(r.KeptTuples, func(k client.KeptTuple) string { return k.Tuple.Object.ID })
	return fmt.Sprintf("deleted=%s kept=%s %s", deleted, kept, r.ConsistencyToken), err
}

func commaList[T any](items []T, text func(T) string) string {
	var texts []string
	for _, item := range items {
		texts = append(texts, text(item))
	}
	return strings.Join(texts, ",")
}

// sorted formats each item with text, drops the empty strings, and joins the rest in sorted order.
func sorted[T any](items iter.Seq2[T, error], text func(T) string) (string, error) {
	var texts []string
	for item, err := range items {
		if err != nil {
			return "", err
		}
		texts = append(texts, strings.Fields(text(item))...)
	}
	slices.Sort(texts)
	return strings.Join(texts, " "), nil
}

// objects runs the command "objects USER". It returns the documents that the user may view.
func (d *goDriver) objects(args []string) (string, error) {
	request := client.ObjectQuery{Type: "document", Permission: "view", Subject: userOf(args[0])}
	return sorted(d.client.ListObjects(d.ctx, request), func(id string) string { return id })
}

// subjects runs the command "subjects DOCUMENT". It returns the listed users and their decisions. A wildcard
// is followed by its exceptions, as in "*-rex".
func (d *goDriver) subjects(args []string) (string, error) {
	request := client.SubjectQuery{Object: documentOf(args[0]), Permission: "view", SubjectType: "user"}
	return sorted(d.client.ListSubjects(d.ctx, request), func(l client.ListResult) string {
		return strings.Join(append([]string{l.ID}, l.ExcludedIDs...), "-") + "=" + l.Decision.String()
	})
}

// read runs the command "read DOCUMENT". It returns the relation, subject and caveat of each of the
// document's tuples.
func (d *goDriver) read(args []string) (string, error) {
	request := client.ReadTuplesRequest{Filter: tuple.Filter{Type: "document", ID: args[0]}}
	return sorted(d.client.ReadTuples(d.ctx, request), func(t tuple.Tuple) string { return t.Relation + "/" + t.Subject.ID + "/" + t.Caveat })
}

// columns describes rows of the form DOCUMENT/FOLDER.
var columns = client.Columns{"id": {Type: client.TextColumn}, "folder@folder": {Type: client.TextColumn}}

func idOf(row string) string { return strings.Split(row, "/")[0] }

func matching(filter *client.RowFilter, rows []string) []string {
	return slices.DeleteFunc(rows, func(row string) bool {
		id, folder, _ := strings.Cut(row, "/")
		return !filter.Matches(map[string][]string{"id": {id}, "folder@folder": {folder}})
	})
}

// rowFilter runs the command "filter USER CONTEXT DOCUMENT/FOLDER...", which fetches a row filter and applies
// it to the given rows. It returns the matching rows, and "NAME?" for each missing caveat parameter. A
// contextual tuple makes the user a viewer of the document "lent".
func (d *goDriver) rowFilter(args []string) (_ string, err error) {
	request := client.RowFilterRequest{
		Type: "document", Permission: "view", Subject: userOf(args[0]), Columns: columns,
		ContextualTuples: []tuple.Tuple{{Object: tuple.Object{Type: "document", ID: "lent"}, Relation: "viewer", Subject: userOf(args[0])}},
	}
	if err := json.Unmarshal([]byte(args[1]), &request.Context); err != nil {
		return "", err
	}
	d.filter, err = d.client.RowFilter(d.ctx, request)
	if err != nil {
		return "", err
	}
	words := matching(d.filter, args[2:])
	for _, name := range d.filter.MissingContext {
		words = append(words, name+"?")
	}
	return strings.Join(words, " "), nil
}

// page runs the command "page DOCUMENT/FOLDER...". It checks the rows with the most recent row filter, and
// returns the allowed rows.
func (d *goDriver) page(args []string) (string, error) {
	rows, err := client.CheckPage(d.ctx, d.filter, args, idOf)
	return strings.Join(rows, " "), err
}

// watch runs the command "watch TOKEN COUNT". It returns the numbers of written and deleted tuples in the
// revisions that follow the token.
func (d *goDriver) watch(args []string) (string, error) {
	var revisions []string
	for revision, err := range d.client.Watch(d.ctx, client.WatchRequest{StartToken: args[0]}) {
		if err != nil {
			return "", err
		}
		written := slices.DeleteFunc(slices.Clone(revision.Changes), func(c client.Change) bool { return c.Deleted })
		revisions = append(revisions, fmt.Sprintf("+%d -%d", len(written), len(revision.Changes)-len(written)))
		if len(revisions) == number(args[1]) {
			break
		}
	}
	return strings.Join(revisions, ", "), nil
}
