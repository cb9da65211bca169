package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/trial"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/openfgatest"
)

// The differential test compares pemba with OpenFGA and SpiceDB on the boundary values of caveat parameters. This file
// uses their recorded results, and differential_external_test.go queries the real servers.

// A caveatProbe is a caveat with the parameters p and q. q has a fixed value, and p takes each of the values.
type caveatProbe struct {
	pType, qType, body, q string
	values                []string
}

func (p caveatProbe) String() string {
	return fmt.Sprintf("p %s, q %s = %s: %s", p.pType, p.qType, p.q, p.body)
}

// boundaryValues has JSON values for each parameter type, separated by white space. The first one is ordinary.
var boundaryValues = map[string]string{
	"int":    boundaryNumbers,
	"uint":   boundaryNumbers,
	"double": boundaryNumbers + ` 0.1 "0.1" "0.5" 5e-324 "5e-324" 1.7976931348623157e308`,
	"bool":   `true false "true" 1`,
	"string": `"a" "A" "" "ä" "a\u0308" "😀" "a\n" "<&>\u2028" "1" 1`,
	"bytes":  `"YQ==" "YQ" "YR==" "Y\nQ==" "" "/w==" "_w==" 1`,
	"duration": `"1h" "60m" "3600.000000001s" "0" "-1h" "+1h" "0.1ns" "1µs" "1d" "PT1H" "" 3600
		"2562047h47m16.854775807s" "2562047h47m16.854775808s" "-2562047h47m16.854775808s"`,
	"timestamp": `"2029-12-31T23:00:00Z" "2030-01-01T08:00:00+09:00" "2029-12-31T15:00:00-08:00" "2029-12-31T23:00:00-00:00"
		"2030-01-01T23:00:00+24:00" "2029-12-31T23:00:00.000000001Z" "2029-12-31T23:00:00.0000000001Z" "2029-12-31T23:00:00,5Z"
		"2030-01-01T8:00:00Z" "2029-12-31t23:00:00z" "2029-12-31T23:59:60Z" "2030-01-01" "0000-01-01T00:00:00Z" "0001-01-01T00:00:00Z"
		"0001-01-01T00:00:00+09:00" "9999-12-31T23:59:59.999999999Z" "9999-12-31T23:59:59-08:00" 1893452400`,
	"ipaddress": `"10.0.0.1" "11.0.0.1" "::ffff:10.0.0.1" "::ffff:a00:1" "::10.0.0.1" "::ffff:10.0.0.1%eth0" "fe80::1" "FE80::1" "fe80::1%eth0"
		"0.0.0.0" "255.255.255.255" "::" "010.0.0.1" "10.0.0.1/32" ""`,
	"any":             `1 1.5 -0.0 "1" "Inf" true 9007199254740991 9007199254740992 -9007199254740992 1e30 [1] [1e30] {"a":1} {"a":{"b":1e30}}`,
	"list<int>":       `[1] ["1",2.0] [2] [1,1e30] [1,1.5] [1e30,true] [null] [[1]] 1`,
	"list<ipaddress>": `["10.0.0.1"] ["::ffff:10.0.0.1"] ["10.0.0.1","fe80::1%eth0"] ["10.0.0.1","x"]`,
	"map<double>":     `{"a":1} {"a":"1"} {"a":2} {"a":1,"b":"-Inf"} {"a":1,"b":"0.1"} {"a":1,"":1e30} {"a":null} {"b":1}`,
	"map<any>":        `{"a":1} {"a":"1"} {"a":null} {"a":1e30} {"b":{}} {"b":{"c":true}} {"b":{"c":false}} {"a":{}}`,
}

const boundaryNumbers = `1 0 -0.0 -1 1.5 9007199254740991 9007199254740992 9007199254740993 -9007199254740992 9223372036854775807
	-9223372036854775808 18446744073709551615 1e30 "1" "+1" "-0" "01" "1.0" "1e0" "1p0" "0x1" "1_0" "" "1.0000000000000001" "1e-400"
	"9007199254740993" "9007199254740993.0" "9223372036854775807" "9223372036854775808" "-9223372036854775808" "-9223372036854775809"
	"18446744073709551615" "18446744073709551616" "1e30" "1e400" "Inf" "-inf" "Infinity" "NaN" true`

func caveatProbes(api trial.API) (probes []caveatProbe) {
	add := func(pType, qType, q string, bodies ...string) {
		for _, body := range bodies {
			probes = append(probes, caveatProbe{pType, qType, body, q, strings.Fields(boundaryValues[pType] + " null [] {}")})
		}
	}
	for _, typ := range []string{"int", "uint"} {
		add(typ, typ, `1`, `p == q`, `p - q >= q`)
		add(typ, typ, `"9223372036854775807"`, `p == q`)
	}
	add("double", "double", `1`, `p == q`, `p < q`, `string(p).contains("e")`)
	add("bool", "bool", `true`, `p == q`)
	add("string", "string", `"a"`, `p == q`, `p > q`, `size(p) == 1`, `p.matches("^.$")`)
	add("duration", "duration", `"1h"`, `p == q`, `p + q > q`, `string(p) == "3600s"`, `p.getMilliseconds() == 0`, `p.getMinutes() == 60`)
	add("timestamp", "timestamp", `"2029-12-31T23:00:00Z"`, `p == q`, `p > q`, `p in [q]`, `p - q > duration("0s")`, `int(p) == int(q)`,
		`string(p).startsWith("2030-01-01")`, `string(p + duration("1s")).endsWith("Z")`, `p.getHours() == 23`, `p.getFullYear() == 2029`,
		`p.getHours("+09:00") == 8`, `string(timestamp(string(p))).endsWith("Z")`)
	add("ipaddress", "ipaddress", `"10.0.0.1"`, `p == q`, `p.in_cidr("10.0.0.0/8")`, `p.in_cidr("fe80::/10")`, `p.in_cidr("::/0")`)
	add("any", "any", `1`, `p == q`, `p > q`, `type(p) == type(q)`)
	add("list<int>", "int", `1`, `q in p`)
	add("list<ipaddress>", "ipaddress", `"10.0.0.1"`, `q in p`)
	add("map<double>", "double", `1`, `p.a == q`)
	networks := `"10.0.0.0/8" "10.9.9.9/8" "11.0.0.0/8" "0.0.0.0/0" "::/0" "::ffff:10.0.0.0/104" "::ffff:0:0/96" "::ffff:0:0/95" "10.0.0.1" "10.0.0.0/33"`
	probes = append(probes, caveatProbe{"string", "ipaddress", `q.in_cidr(p)`, `"10.0.0.1"`, strings.Fields(networks)})
	if api == trial.OpenFGAAPI {
		return append(probes, caveatProbe{"string", "string", `ipaddress(p).in_cidr(q)`, `"10.0.0.0/8"`, strings.Fields(boundaryValues["ipaddress"])})
	}
	add("uint", "uint", `1`, `p > 0`, `p == 1`)
	add("bytes", "bytes", `"YQ=="`, `p == q`, `size(p) == 1`)
	add("map<any>", "map<any>", `{"a":1,"b":{"c":true}}`, `p.isSubtreeOf(q)`)
	return probes
}

// A probedServer is a server under test: OpenFGA, SpiceDB or pemba. The test calls pemba through the same
// HTTP API as the peer. Each document has a conditional tuple for the relation "marked", which acts as a
// grant when checked directly and as a ban within "unbanned".
type probedServer struct {
	t   *testing.T
	api trial.API

	// url is the URL of the store, or ends with /v1. key is empty for pemba.
	url, key string
}

// post returns the body of the response, and false if the server has rejected the request.
func (s probedServer) post(path, body string) (string, bool) {
	request := harness.Must(http.NewRequestWithContext(s.t.Context(), http.MethodPost, s.url+path, strings.NewReader(body)))
	request.Header.Set("Content-Type", "application/json")
	if s.key != "" {
		request.Header.Set("Authorization", "Bearer "+s.key)
	}
	response, err := http.DefaultClient.Do(request)
	harness.NoError(s.t, err)
	defer response.Body.Close()
	return string(harness.Must(io.ReadAll(response.Body))), response.StatusCode/100 == 2
}

func (s probedServer) mustPost(path, body string) {
	if reply, ok := s.post(path, body); !ok {
		s.t.Fatalf("%s: %s", path, reply)
	}
}

// caveatOf returns the name of the caveat for probes[i]. An OpenFGA model has at most 25 conditions, so there the probes
// with the same types share one, and its parameter n selects the expression.
func caveatOf(api trial.API, probes []caveatProbe, i int) string {
	if api == trial.OpenFGAAPI {
		i = slices.IndexFunc(probes, func(p caveatProbe) bool { return p.pType == probes[i].pType && p.qType == probes[i].qType })
	}
	return fmt.Sprint("probe", i)
}

// writeSchema writes the schema or the model for all probes.
func (s probedServer) writeSchema() {
	if s.api == trial.SpiceDBAPI {
		s.mustPost("/schema/write", fmt.Sprintf(`{"schema":%q}`, probeSchema()))
	} else {
		s.mustPost("/authorization-models", protojson.Format(probeModel(s.t)))
	}
}

func probeModel(t *testing.T) *fga.WriteAuthorizationModelRequest {
	typeOf := func(name string) *fga.ConditionParamTypeRef {
		var refs []*fga.ConditionParamTypeRef
		for _, word := range slices.Backward(strings.Split(strings.TrimRight(name, ">"), "<")) {
			number := fga.ConditionParamTypeRef_TypeName_value["TYPE_NAME_"+strings.ToUpper(word)]
			refs = []*fga.ConditionParamTypeRef{{TypeName: fga.ConditionParamTypeRef_TypeName(number), GenericTypes: refs}}
		}
		return refs[0]
	}
	var restrictions []string
	conditions := map[string]*fga.Condition{}
	probes := caveatProbes(trial.OpenFGAAPI)
	for i, p := range probes {
		name := caveatOf(trial.OpenFGAAPI, probes, i)
		if c := conditions[name]; c != nil {
			c.Expression = fmt.Sprintf("n == %d ? %s : %s", i, p.body, c.Expression)
			continue
		}
		restrictions = append(restrictions, "user with "+name)
		params := map[string]*fga.ConditionParamTypeRef{"n": typeOf("int"), "p": typeOf(p.pType), "q": typeOf(p.qType)}
		conditions[name] = &fga.Condition{Name: name, Expression: p.body, Parameters: params}
	}
	model := openfgatest.ModelOf(t, "", `type user
type doc
  relations
    define viewer: [user]
    define unbanned: viewer but not marked
    define marked: [`+strings.Join(restrictions, ", ")+"]")
	model.Conditions = conditions
	return model
}

func probeSchema() string {
	var restrictions, caveats []string
	for i, p := range caveatProbes(trial.SpiceDBAPI) {
		restrictions = append(restrictions, fmt.Sprint("user with probe", i))
		// SpiceDB requires that each parameter is used.
		caveats = append(caveats, fmt.Sprintf("caveat probe%d(p %s, q %s) {\n  q == q && %s\n}\n", i, p.pType, p.qType, p.body))
	}
	return strings.Join(caveats, "") + "definition user {}\ndefinition doc {\n  relation viewer: user\n  permission unbanned = viewer - marked\n" +
		"  relation marked: " + strings.Join(restrictions, " | ") + "\n}\n"
}

// A probeCase is one value of a probe.
type probeCase struct {
	probe caveatProbe
	value string

	caveat string

	// context has the JSON fields that every check sends.
	context string

	// doc is the ID of the document whose tuple stores the value. The tuple of blankDoc stores none.
	doc, blankDoc string
}

func probeCases(api trial.API) (cases []probeCase) {
	probes := caveatProbes(api)
	for i, p := range probes {
		for j, value := range p.values {
			cases = append(cases, probeCase{
				probe: p, value: value, caveat: caveatOf(api, probes, i), context: fmt.Sprintf(`"n":%d,"q":%s`, i, p.q),
				doc: fmt.Sprint(i, "_", j), blankDoc: fmt.Sprint(i),
			})
		}
	}
	return cases
}

func (c probeCase) isOrdinary() bool { return c.value == c.probe.values[0] }

// probeKey returns the JSON fields of a tuple or a check of user:ann. field is SpiceDB's name for the relation.
func probeKey(api trial.API, doc, field, relation string) string {
	if api == trial.OpenFGAAPI {
		return fmt.Sprintf(`"object":"doc:%s","relation":%q,"user":"user:ann"`, doc, relation)
	}
	return fmt.Sprintf(`"resource":{"objectType":"doc","objectId":%q},%q:%q,"subject":{"object":{"objectType":"user","objectId":"ann"}}`, doc, field, relation)
}

// tuples returns the tuples of a case in JSON. The first case of a probe also has those for the values that checks send.
func (c probeCase) tuples(api trial.API) []string {
	format := `{%s,"condition":{"name":%q,"context":{%s}}}`
	if api == trial.SpiceDBAPI {
		format = `{%s,"optionalCaveat":{"caveatName":%q,"context":{%s}}}`
	}
	of := func(doc, stored string) []string {
		return []string{"{" + probeKey(api, doc, "relation", "viewer") + "}", fmt.Sprintf(format, probeKey(api, doc, "relation", "marked"), c.caveat, stored)}
	}
	if c.isOrdinary() {
		return append(of(c.doc, `"p":`+c.value), of(c.blankDoc, "")...)
	}
	return of(c.doc, `"p":`+c.value)
}

var allowedReply = regexp.MustCompile(`"allowed":\s*true|PERMISSIONSHIP_HAS_PERMISSION`)

// notStored replaces the results for a stored value if the server has rejected the tuple.
const notStored = "--"

// results returns four letters for each case. The first two are the results for the grant and the ban when
// the value is stored in the tuple. The last two are the same when the value is sent with the check. A means
// allowed, D denied and E an error.
func (s probedServer) results(isRejected map[string]bool) (all []string) {
	check := func(doc, context string) (letters string) {
		path, format := "/check", `{"tuple_key":{%s},"context":{%s}}`
		if s.api == trial.SpiceDBAPI {
			path, format = "/permissions/check", `{%s,"context":{%s},"consistency":{"fullyConsistent":true}}`
		}
		for _, permission := range []string{"marked", "unbanned"} {
			switch reply, ok := s.post(path, fmt.Sprintf(format, probeKey(s.api, doc, "permission", permission), context)); {
			case !ok:
				letters += "E"
			case allowedReply.MatchString(reply):
				letters += "A"
			default:
				letters += "D"
			}
		}
		return letters
	}
	for _, c := range probeCases(s.api) {
		stored := notStored
		if !isRejected[c.doc] {
			stored = check(c.doc, c.context)
		}
		all = append(all, stored+check(c.blankDoc, c.context+`,"p":`+c.value))
	}
	return all
}

func resultsFile(api trial.API) string {
	return "testdata/differential/" + strings.ToLower(string(api)) + ".txt"
}

// formatResults returns the content of resultsFile.
func formatResults(api trial.API, results []string) string {
	var text strings.Builder
	fmt.Fprintf(&text, "# Answers of the real %s: grant and ban with p stored, then with p sent. Allowed, Denied, Error, or -- if not stored.\n", api)
	for i, c := range probeCases(api) {
		if c.isOrdinary() {
			fmt.Fprintln(&text, "#", c.probe)
		}
		fmt.Fprintln(&text, results[i], c.value)
	}
	return text.String()
}

// compareWithPeer migrates the tuples of all cases from a peer, and compares pemba's results with the peer's,
// which are in theirs. source holds the address and the flags for the migration, and store is the ID of an
// OpenFGA store.
func compareWithPeer(t *testing.T, api trial.API, theirs []string, store string, source ...string) {
	target := openServer(t)
	status, stdout, stderr := pemba("", append([]string{"migrate", strings.ToLower(string(api)), "--addr", target, "--timeout", "1m"}, source...)...)
	if status != cli.ExitNo || strings.Contains(stdout+stderr, "equals the source") {
		t.Errorf("the migration exits with %d, want 1:\n%.3000s", status, stderr+stdout)
	}
	isListed := map[string]bool{}
	for _, m := range regexp.MustCompile(`doc:(\w+)#marked.*`).FindAllStringSubmatch(stdout+stderr, -1) {
		isListed[m[1]] = isListed[m[1]] || !strings.Contains(m[0], "in the older model")
	}
	s := probedServer{t: t, api: api, url: "http://" + target + "/stores/" + store}
	if api == trial.SpiceDBAPI {
		s.url = "http://" + target + "/v1"
	}
	ours := s.results(nil)
	for i, c := range probeCases(api) {
		if problem := c.judge(api, theirs[i], ours[i], isListed[c.doc]); problem != "" {
			t.Errorf("%s, p = %s: %s answers %s and pemba %s: %s", c.probe, c.value, api, theirs[i], ours[i], problem)
		}
	}
}

// judge describes what is wrong with pemba's results for a case, or returns "" if they are acceptable.
// isListed is true if the migration's output lists the case's tuple.
func (c probeCase) judge(api trial.API, theirs, ours string, isListed bool) string {
	// This is a documented difference. SpiceDB caps a uint at 2^63-1, so that different numbers become equal.
	isCapped := api == trial.SpiceDBAPI && c.probe.pType == "uint" && slices.Contains([]string{`"9223372036854775808"`, `"18446744073709551615"`}, c.value)
	for i := range theirs {
		switch {
		case theirs[i] == ours[i] || theirs[i] == '-':
		case strings.Contains("AD", ours[i:i+1]) && !isCapped:
			return "pemba must agree or fail"
		case theirs[i] != 'E' && !isListed:
			return "the migration must list the tuple"
		}
	}
	switch {
	case isListed && theirs == ours && !isCapped && !strings.Contains(ours, "E"):
		return "the migration lists a tuple that works"
	case c.isOrdinary() && ours != "ADAD" && ours != "DADA":
		return "an ordinary value must work"
	}
	return ""
}

// A recordedSpiceDB is a fake SpiceDB that serves a fixed schema and fixed relationships. A second pemba
// cannot play this role, because it rejects some of the relationships.
type recordedSpiceDB struct {
	v1.UnimplementedSchemaServiceServer
	v1.UnimplementedPermissionsServiceServer
	export v1.ExportBulkRelationshipsResponse
}

func (*recordedSpiceDB) ReadSchema(context.Context, *v1.ReadSchemaRequest) (*v1.ReadSchemaResponse, error) {
	return &v1.ReadSchemaResponse{SchemaText: probeSchema(), ReadAt: &v1.ZedToken{Token: "recorded"}}, nil
}

func (s *recordedSpiceDB) ExportBulkRelationships(_ *v1.ExportBulkRelationshipsRequest, stream v1.PermissionsService_ExportBulkRelationshipsServer) error {
	return stream.Send(&s.export)
}

// recordedResults returns the recorded results of a peer, and the tuples that the peer stored, in JSON.
func recordedResults(t *testing.T, api trial.API) (results, tuples []string) {
	text := harness.ReadFile(t, resultsFile(api))
	results = regexp.MustCompile(`(?m)^[ADE-]{4}`).FindAllString(text, -1)
	if len(results) != len(probeCases(api)) || formatResults(api, results) != text {
		t.Fatalf(`%s has other cases than the test; run "make integration ONLY=trial ARGS=-write-answers"`, resultsFile(api))
	}
	for i, c := range probeCases(api) {
		if !strings.HasPrefix(results[i], notStored) {
			tuples = append(tuples, c.tuples(api)...)
		}
	}
	return results, tuples
}

func TestDifferential_AgreesWithRecordedOpenFGA(t *testing.T) {
	t.Parallel()
	const api = trial.OpenFGAAPI
	results, tuples := recordedResults(t, api)
	store := newFGAStore(t, openServer(t), "probes")
	probedServer{t: t, api: api, url: "http://" + store.addr + "/stores/" + store.id}.writeSchema()
	source := proxyTo(t, store.addr, func(w http.ResponseWriter, r *http.Request) bool {
		isRead := strings.HasSuffix(r.URL.Path, "/read")
		if isRead {
			fmt.Fprint(w, `{"tuples":[{"key":`+strings.Join(tuples, `},{"key":`)+`}]}`)
		}
		return isRead
	})
	compareWithPeer(t, api, results, store.id, source)
}

func TestDifferential_AgreesWithRecordedSpiceDB(t *testing.T) {
	t.Parallel()
	results, tuples := recordedResults(t, trial.SpiceDBAPI)
	source := &recordedSpiceDB{}
	harness.NoError(t, protojson.Unmarshal([]byte(`{"relationships":[`+strings.Join(tuples, ",")+`]}`), &source.export))
	listener := harness.Must(net.Listen("tcp", "127.0.0.1:0"))
	s := grpc.NewServer()
	v1.RegisterSchemaServiceServer(s, source)
	v1.RegisterPermissionsServiceServer(s, source)
	go func() { _ = s.Serve(listener) }()
	defer s.Stop()
	compareWithPeer(t, trial.SpiceDBAPI, results, "", listener.Addr().String())
}
