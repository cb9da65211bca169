package server

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A jsonRoute is one of the ways in which JSON reaches a method.
type jsonRoute struct {
	name, path string
	header     http.Header
	// isFramed means that the message follows a header with its length.
	isFramed bool
	// maxObjects is the route's limit.
	maxObjects int
}

func contentType(media string) http.Header { return http.Header{"Content-Type": {media}} }

var nativeBatchRoutes = []jsonRoute{
	{"plain JSON", pb.PermissionService_BatchCheck_FullMethodName, contentType("application/json"), false, 200_000},
	{"JSON as curl sends it", pb.PermissionService_BatchCheck_FullMethodName, contentType("application/x-www-form-urlencoded"), false, 200_000},
	{
		"Connect with a timeout", pb.PermissionService_BatchCheck_FullMethodName,
		http.Header{"Content-Type": {"application/json"}, "Connect-Timeout-Ms": {"100000"}}, false, 200_000,
	},
	{"gRPC-Web", pb.PermissionService_BatchCheck_FullMethodName, contentType("application/grpc-web+json"), true, 200_000},
}

var otherJSONRoutes = []jsonRoute{
	{"a stream as plain JSON", pb.TupleService_Read_FullMethodName, contentType("application/json"), false, 200_000},
	{"a stream of Connect", pb.TupleService_Read_FullMethodName, contentType("application/connect+json"), true, 200_000},
	{"the IAM's JSON", "/pemba.iam.v1.AdminService/CreateOrganization", contentType("application/json"), false, 13_107},
	{"the IAM's REST", "/resource-manager/v1/folders", contentType("application/json"), false, 13_107},
	{"the IAM's REST with a binary type", "/resource-manager/v1/folders", contentType("application/proto"), false, 13_107},
	{"SpiceDB", "/v1/permissions/check", contentType("application/json"), false, 200_000},
	{"SpiceDB's stream", "/v1/relationships/read", contentType("application/json"), false, 200_000},
	{"OpenFGA", "/stores/01ARZ3NDEKTSV4RRFFQ69G5FAV/check", contentType("application/json"), false, 52_428},
	{"AuthZEN", "/access/v1/evaluation", contentType("application/json"), false, 52_428},
}

// postJSON sends a message on a route. It returns the headers and the body of the response as one
// text, because gRPC-Web may put an error into either.
func (n *conformanceNode) postJSON(route jsonRoute, message string) string {
	n.t.Helper()
	if route.isFramed {
		message = string(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message)))) + message
	}
	r, err := http.NewRequestWithContext(n.t.Context(), "POST", "http://"+n.Addr()+route.path, strings.NewReader(message))
	if err != nil {
		n.t.Fatal(err)
	}
	r.Header = route.header.Clone()
	r.Header.Set("Authorization", "Bearer "+n.keys.of["admin"])
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		n.t.Fatalf("%s: %v", route.name, err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		n.t.Fatalf("%s: %v", route.name, err)
	}
	return response.Header.Get("Grpc-Message") + string(body)
}

// Every route limits objects, arrays and values. No route counts what is inside a string.
func TestJSON_EveryRouteCountsInTheSameWay(t *testing.T) {
	n := openConformance(t, defaultLimits)
	for _, route := range slices.Concat(nativeBatchRoutes, otherJSONRoutes) {
		for item, rejection := range map[string]string{
			"{},":  fmt.Sprintf("more than %d objects", route.maxObjects),
			"[],":  fmt.Sprintf("more than %d arrays", route.maxObjects),
			"0,0,": fmt.Sprintf("more than %d values", 2*route.maxObjects),
		} {
			list := "[" + strings.Repeat(item, route.maxObjects+1) + "0]"
			// The string before the list ends in an escaped backslash, which does not escape the quote.
			if got := n.postJSON(route, `{"a":"\\","b":`+list+`}`); !strings.Contains(got, rejection) {
				t.Errorf("%s with many %q: got %.200q, want %q", route.name, item, got, rejection)
			}
			// The string begins with an escaped quote, which does not end it.
			got := n.postJSON(route, `{"a":"\"`+list+`"}`)
			if want := n.postJSON(route, `{"a":""}`); withoutRequestID(got) != withoutRequestID(want) {
				t.Errorf("%s with many %q in a string: got %.200q, want %.200q as for an empty string", route.name, item, got, want)
			}
		}
	}
}

// requestIDField matches the IAM's random request ID, as text and inside an encoded error detail.
var requestIDField = regexp.MustCompile(`"(requestId|value)": ?"[^"]*"`)

func withoutRequestID(response string) string { return requestIDField.ReplaceAllString(response, "") }

func TestJSON_BatchMayHaveBracesInItsContexts(t *testing.T) {
	n := openConformance(t, defaultLimits)
	n.createTenant("shop")
	const items = 1000
	item := `{"object":{"type":"doc","id":"a"},"permission":"viewer","subject":{"type":"user","id":"ann"},` +
		`"contextJson":"{\"note\":\"` + strings.Repeat("{", 200) + `\"}"}`
	batch := `{"tenant":"shop","items":[` + strings.Repeat(item+",", items-1) + item + `]}`
	for _, route := range nativeBatchRoutes {
		response := n.postJSON(route, batch)
		if got := strings.Count(response, "DECISION_DENIED"); got != items {
			t.Errorf("%s: got %d decisions, want %d: %.200q", route.name, got, items, response)
		}
	}
}
