package openfgatest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"google.golang.org/protobuf/encoding/protojson"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
)

// RunGolden runs the data-driven test files in dir against two nodes, one over HTTP and one over gRPC. An
// error is printed as its HTTP status, name, gRPC code and message. All other output must be the same in both
// protocols. Run the test with -rewrite to update the files.
//
// The files may use these commands:
//
//	METHOD       an RPC with its request in JSON; store_id is $STORE unless it is set
//	model        WriteAuthorizationModel with a model in OpenFGA's language
//	write        Write with a tuple on each line: object#relation@user [CONDITION [CONTEXT]]
//	check        Check with lines object#relation@user [MORE FIELDS]
//	http VERB    a request over HTTP only: the path, and the body on the next line
//	schema       creates a tenant=NAME with a schema in pemba's language, and tuples after a line "tuples"
//
// The commands take these arguments:
//
//	save=NAME            saves the ID in the response as $NAME
//	key=NAME             selects an API key
//	header=(NAME,VALUE)  sends a request header
//	show=(NAMES)         prints these response headers
//
// In the input, $TOKEN is the most recent page token. <<N TEXT>> expands to N comma-separated copies of TEXT,
// in which %d is the copy's number counted from 0, and %e is the number counted from 1.
func RunGolden(t *testing.T, dir string) {
	datadriven.Walk(t, dir, func(t *testing.T, path string) {
		config := server.Config{
			OpenFGAListLimit: 4,
			PublicURL:        "https://pemba.example.com/authz",
			KeysFile:         KeysFile(t, "admin scopes=all", "checker scopes=check", "acme scopes=check tenants=acme"),
		}
		overHTTP, _ := Open(t, config)
		overGRPC, _ := Open(t, config)
		runFile(t, path, overHTTP, overGRPC)
	})
}

// runFile runs a test file over both HTTP and gRPC. The replies must match each other and the file's expected
// output.
func runFile(t *testing.T, path string, overHTTP, overGRPC *Endpoint) {
	httpSession := &session{overHTTP, Protocols["HTTP"], map[string]string{}}
	grpcSession := &session{overGRPC, Protocols["gRPC"], map[string]string{}}
	datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
		var show []string
		d.MaybeScanArgs(t, "show", &show)
		var out strings.Builder
		httpReplies := httpSession.run(t, d)
		var grpcReplies []Reply
		if d.Cmd != "http" {
			grpcReplies = grpcSession.run(t, d)
		}
		for i, r := range httpReplies {
			text := httpSession.describe(r, show)
			code := ""
			if grpcReplies != nil {
				// An HTTP response with the status 204 has no body to compare.
				if other := grpcSession.describe(grpcReplies[i], show); other != text && r.Status != 204 {
					t.Errorf("%s: got over gRPC:\n%s\nwant the same as over HTTP:\n%s", d.Pos, other, text)
				}
				code = fmt.Sprintf(" (%d)", grpcReplies[i].Code)
			}
			if r.Name != "" {
				text = r.Name + code + ": " + text
			}
			fmt.Fprintln(&out, strings.TrimSpace(fmt.Sprint(r.Status, " ", text)))
		}
		return out.String()
	})
}

// A session runs commands in one protocol.
type session struct {
	*Endpoint
	call      Protocol
	variables map[string]string
}

var (
	repetition = regexp.MustCompile(`<<(\d+) (.*?)>>`)
	timestamp  = regexp.MustCompile(`"(timestamp|created_at|updated_at)":"20[^"]+Z"`)
	pageToken  = regexp.MustCompile(`"(continuation_token|next_token)":"([^"]+)"`)
	newID      = regexp.MustCompile(`id":"(\w{26})"`)
)

// PageToken returns the token for the next page, or "" if the reply has none.
func (r Reply) PageToken() string {
	if match := pageToken.FindStringSubmatch(r.Body); match != nil {
		return match[2]
	}
	return ""
}

// expand substitutes $variables and <<N TEXT>> repetitions in text.
func (s *session) expand(text string) string {
	text = repetition.ReplaceAllStringFunc(text, func(match string) string {
		parts := repetition.FindStringSubmatch(match)
		n, _ := strconv.Atoi(parts[1])
		items := make([]string, n)
		for i := range items {
			items[i] = strings.NewReplacer("%d", strconv.Itoa(i), "%e", strconv.Itoa(i+1)).Replace(parts[2])
		}
		return strings.Join(items, ",")
	})
	return os.Expand(text, func(name string) string { return s.variables[name] })
}

// run runs one command and returns its replies. It saves new IDs and page tokens as variables.
func (s *session) run(t *testing.T, d *datadriven.TestData) (replies []Reply) {
	key := "admin"
	var save string
	var header []string
	d.MaybeScanArgs(t, "key", &key)
	d.MaybeScanArgs(t, "save", &save)

	headers := Bearer(key)
	if key == "none" {
		clear(headers)
	}
	if d.MaybeScanArgs(t, "header", &header) {
		headers[header[0]] = s.expand(header[1])
	}

	input := s.expand(d.Input)
	switch d.Cmd {
	case "schema":
		s.createTenant(t, d)
	case "http":
		path, body, _ := strings.Cut(input, "\n")
		replies = append(replies, s.Send(d.CmdArgs[0].Key, path, body, headers))
	default:
		method, requests := requestsOf(t, d.Cmd, input)
		for _, request := range requests {
			var fields map[string]any
			harness.NoError(t, json.Unmarshal([]byte(request), &fields))
			if fields["store_id"] == nil && MethodOf(t, method).Input().Fields().ByName("store_id") != nil {
				fields["store_id"] = s.variables["STORE"]
			}
			text, _ := json.Marshal(fields)
			replies = append(replies, s.call(s.Endpoint, method, string(text), headers))
		}
	}

	for _, r := range replies {
		if id := newID.FindStringSubmatch(r.Body); save != "" && id != nil {
			s.variables[save] = id[1]
		}
		if token := r.PageToken(); token != "" {
			s.variables["TOKEN"] = token
		}
	}
	return replies
}

// requestsOf translates a test file command and its input into a method name and JSON requests. It expands
// the shorthand commands "model", "check" and "write".
func requestsOf(t *testing.T, command, input string) (method string, requests []string) {
	var keys []string
	switch command {
	case "model":
		return "WriteAuthorizationModel", []string{protojson.Format(ModelOf(t, "", input))}
	case "check":
		for line := range strings.Lines(input) {
			key, more, _ := strings.Cut(strings.TrimSpace(line), " ")
			requests = append(requests, fmt.Sprintf(`{%s"tuple_key":%s}`, strings.TrimPrefix(more+",", ","), protojson.Format(KeyFrom(key))))
		}
		return "Check", requests
	case "write":
		for line := range strings.Lines(input) {
			words := append(strings.SplitN(strings.TrimSpace(line), " ", 3), "", "")
			key := protojson.Format(KeyFrom(words[0]))
			if words[1] != "" {
				key = fmt.Sprintf(`{"condition":{"name":%q,"context":%s},%s`, words[1], cmp.Or(words[2], "{}"), key[1:])
			}
			keys = append(keys, key)
		}
		return "Write", []string{`{"writes":{"tuple_keys":[` + strings.Join(keys, ",") + `]}}`}
	}
	return command, []string{cmp.Or(input, "{}")}
}

// createTenant runs the command "schema" through pemba's native API.
func (s *session) createTenant(t *testing.T, d *datadriven.TestData) {
	ctx := As(t.Context(), "admin")
	request := &pembav1.WriteRequest{}
	d.ScanArgs(t, "tenant", &request.Tenant)
	if request.Tenant != "default" {
		_, err := pembav1.NewTenantServiceClient(s.Conn).CreateTenant(ctx, &pembav1.CreateTenantRequest{Name: request.Tenant})
		harness.NoError(t, err)
	}
	schema, tuples, _ := strings.Cut(d.Input, "\ntuples\n")
	_, err := pembav1.NewSchemaServiceClient(s.Conn).WriteSchema(ctx, &pembav1.WriteSchemaRequest{Tenant: request.Tenant, Schema: schema})
	harness.NoError(t, err)
	for line := range strings.FieldsSeq(tuples) {
		line, caveat, _ := strings.Cut(strings.TrimSuffix(line, "]"), "[")
		k := KeyFrom(line)
		objectType, objectID, _ := strings.Cut(k.GetObject(), ":")
		userType, userID, _ := strings.Cut(k.GetUser(), ":")
		update := &pembav1.Update{}
		const format = `{"operation":"OPERATION_TOUCH","tuple":{"object":{"type":%q,"id":%q},"relation":%q,"subject":{"type":%q,"id":%q}}}`
		harness.NoError(t, protojson.Unmarshal(fmt.Appendf(nil, format, objectType, objectID, k.GetRelation(), userType, userID), update))
		if caveat != "" {
			update.Tuple.Caveat = &pembav1.Caveat{Name: caveat}
		}
		request.Updates = append(request.Updates, update)
	}
	_, err = pembav1.NewTupleServiceClient(s.Conn).Write(ctx, request)
	harness.NoError(t, err)
}

// describe formats a reply and the named headers for a golden file. It replaces timestamps, page tokens and
// saved IDs with placeholders, because they differ from run to run.
func (s *session) describe(r Reply, headers []string) string {
	text := r.Body + r.Message
	for _, name := range headers {
		text += fmt.Sprintf("\n%s: %s", name, cmp.Or(r.Header(name), "-"))
	}
	text = timestamp.ReplaceAllString(text, `"$1":"TIME"`)
	text = pageToken.ReplaceAllString(text, `"$1":"$$TOKEN"`)
	for _, name := range slices.Sorted(maps.Keys(s.variables)) {
		if name != "TOKEN" {
			text = strings.ReplaceAll(text, s.variables[name], "$"+name)
		}
	}
	// Abbreviate long replies, to keep the files readable.
	const maxLen, abbreviatedLen = 1500, 200
	if len(text) > maxLen {
		text = text[:abbreviatedLen] + "..."
	}
	return text
}
