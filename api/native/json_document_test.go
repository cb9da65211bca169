package native

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/api/guard"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// touchMany makes anna a viewer of n more documents, whose IDs end with suffix.
func touchMany(t *testing.T, f *fixture, n int, suffix string) {
	tuples := make([]string, n)
	for i := range tuples {
		tuples[i] = fmt.Sprintf("doc:%d%s#viewer@user:anna", i, suffix)
	}
	f.touch(t, tuples...)
}

func getDocument(t *testing.T, url, path, request string, into proto.Message) {
	t.Helper()
	reply, body := jsonMethod{path: path, request: request}.post(t, url, "application/json")
	if err := protojson.Unmarshal(body, into); err != nil || reply.StatusCode != http.StatusOK {
		t.Fatalf("got %s %s: status %d, %v, want 200", path, request, reply.StatusCode, err)
	}
}

func TestJSON_AListIsOneDocument(t *testing.T) {
	f, url := serveJSON(t, guard.Config{})
	touchMany(t, f, 598, "")
	for _, limit := range []int{0, 15, 16, 80, 599, 600, 601} {
		seen, page := map[string]bool{}, &pembav1.ListObjectsResponse{}
		for more := true; more; more = page.Cursor != "" {
			request := fmt.Sprintf(`{"type": "doc", "permission": "view", %s, "limit": %d, "cursor": %q}`, anna, limit, page.Cursor)
			getDocument(t, url, pembav1.PermissionService_ListObjects_FullMethodName, request, page)
			if n := len(page.Objects); int64(n) != page.Count || (page.Cursor != "" && n != limit) || page.ConsistencyToken == "" {
				t.Fatalf("limit %d: %d objects, count %d, cursor %q, token %q", limit, n, page.Count, page.Cursor, page.ConsistencyToken)
			}
			for _, o := range page.Objects {
				seen[o.Id] = true
			}
		}
		if len(seen) != 600 {
			t.Errorf("limit %d: the pages have %d objects, want 600", limit, len(seen))
		}
	}
	var export pembav1.ExportResponse
	getDocument(t, url, pembav1.TupleService_Export_FullMethodName, "", &export)
	if len(export.Tuples) != 600 || export.Schema == "" || export.Cursor != "" {
		t.Errorf("the export has %d tuples, the schema %q and the cursor %q, want 600 tuples, a schema and no cursor",
			len(export.Tuples), export.Schema, export.Cursor)
	}
}

func TestJSON_ALargeListIsAnErrorOrLines(t *testing.T) {
	f, url := serveJSON(t, guard.Config{MaxBytes: 2 << 20})
	touchMany(t, f, 3000, strings.Repeat("x", 100))
	read := jsonMethod{path: pembav1.TupleService_Read_FullMethodName, request: `{"filter": {"type": "doc"}}`}
	// Together these requests exceed the caller's memory limit, unless each one releases its bytes.
	for range 5 {
		if reply, body := read.post(t, url, "*/*"); reply.StatusCode != http.StatusBadRequest || !json.Valid(body) ||
			!bytes.Contains(body, []byte("RESPONSE_TOO_LARGE")) {
			t.Fatalf("status %d: got %.300s, want RESPONSE_TOO_LARGE", reply.StatusCode, body)
		}
	}
	export := jsonMethod{path: pembav1.TupleService_Export_FullMethodName, request: "{}"}
	if _, body := export.post(t, url, "*/*"); !bytes.Contains(body, []byte(jsonLines)) || bytes.Contains(body, []byte("pages")) {
		t.Errorf("Export has no pages, but its error is %.300s", body)
	}
	if _, body := read.post(t, url, jsonLines); bytes.Count(body, []byte(`"anna"`)) != 3002 {
		t.Errorf("the lines have %d tuples, want 3002", bytes.Count(body, []byte(`"anna"`)))
	}
}

func TestJSON_ALargeDeletionSucceedsWithShorterLists(t *testing.T) {
	const subject, tuples = `{"type": "user", "id": "anna"}`, 3002
	type report interface {
		GetDeletedTuples() []*pembav1.Tuple
		GetDeletedCount() uint64
		GetListsComplete() bool
		GetStartToken() string
	}
	var deletion pembav1.DeleteObjectResponse
	var offboarding pembav1.OffboardResponse
	for _, c := range []struct {
		path, request string
		response      proto.Message
		report        func() report
	}{
		{pembav1.TupleService_DeleteObject_FullMethodName, `{"object": ` + subject + `}`, &deletion, func() report { return &deletion }},
		{pembav1.ReviewService_Offboard_FullMethodName, `{"skipPreview": true, "subject": ` + subject + `}`, &offboarding,
			func() report { return offboarding.GetOffboarding() }},
	} {
		f, url := serveJSON(t, guard.Config{MaxBytes: 2 << 20})
		touchMany(t, f, 3000, strings.Repeat("x", 100))
		dryRun := jsonMethod{path: pembav1.TupleService_DeleteObject_FullMethodName, request: `{"dryRun": true, "object": ` + subject + `}`}
		if _, body := dryRun.post(t, url, jsonLines); bytes.Count(body, []byte(`"anna"`)) != tuples {
			t.Errorf("the lines have %d tuples, want %d", bytes.Count(body, []byte(`"anna"`)), tuples)
		}
		getDocument(t, url, c.path, c.request, c.response)
		if r := c.report(); len(r.GetDeletedTuples()) >= tuples || r.GetDeletedCount() != tuples || r.GetListsComplete() || r.GetStartToken() == "" {
			t.Errorf("%s: got %d of %d tuples, listsComplete=%t and the start token %q, want an incomplete list of %d tuples",
				c.path, len(r.GetDeletedTuples()), r.GetDeletedCount(), r.GetListsComplete(), r.GetStartToken(), tuples)
		}
		getDocument(t, url, c.path, c.request, c.response)
		if r := c.report(); r.GetDeletedCount() != 0 || !r.GetListsComplete() {
			t.Errorf("%s: a retry got %d tuples and listsComplete=%t, want 0 and true", c.path, r.GetDeletedCount(), r.GetListsComplete())
		}
	}
}

func TestJSONStream_DoesNotSuggestPagesForTheExceptionsToAWildcard(t *testing.T) {
	s := &jsonStream{isPaged: true, document: newJSONDocument(streamResponses[pembav1.PermissionService_ListSubjects_FullMethodName])}
	for _, excluded := range []string{"0", "1"} {
		harness.Must(s.document.add([]byte(`{"excludedCount": "` + excluded + `"}`)))
		if fix := s.tooLargeFix(); !strings.Contains(fix, jsonLines) || strings.Contains(fix, "limit") != (excluded == "0") {
			t.Errorf("with %s exceptions: got the advice %q, want pages only if there are none", excluded, fix)
		}
	}
}

func TestJSONStream_AFailureIsNeverAShortList(t *testing.T) {
	w := httptest.NewRecorder()
	s := &jsonStream{ResponseWriter: w, document: newJSONDocument(streamResponses[pembav1.TupleService_Read_FullMethodName])}
	if _, err := s.document.add([]byte(`{"tuples": [{}], "consistencyToken": "a", "cursor": "b"}`)); err != nil {
		t.Fatal(err)
	}
	s.Flush()
	if err := s.writeEnd([]byte(`{"error": {"code": "unavailable"}}`)); err != nil || w.Code != http.StatusServiceUnavailable ||
		w.Body.String() != `{"code":"unavailable"}`+"\n" {
		t.Errorf("status %d: got %s, %v, want the error unavailable", w.Code, w.Body, err)
	}
}

func TestJSONDocument_MergesFields(t *testing.T) {
	// Each case lists the messages of a stream, followed by the document that they merge into.
	for path, c := range map[string][]string{
		pembav1.ClusterService_Backup_FullMethodName: {`{"data":"YQ=="}`, `{"data":"YmM="}`, `{"data":"YWJj"}`},
		pembav1.TupleService_ReadChanges_FullMethodName: {`{"changes":[],"schemaChanged":true,"consistencyToken":"a"}`,
			`{"changes":[],"schemaChanged":false,"consistencyToken":"b"}`,
			`{"changes":[],"schemaChanged":true,"consistencyToken":"b"}`},
		pembav1.AuditService_ReadAuditTrail_FullMethodName: {`{"records":[{}],"unreachableNodeIds":["n2"]}`, `{"records":[{},{}],"unreachableNodeIds":[]}`,
			`{"records":[{},{},{}],"unreachableNodeIds":[]}`},
	} {
		d := newJSONDocument(streamResponses[path])
		for _, message := range c[:2] {
			if _, err := d.add([]byte(message)); err != nil {
				t.Fatal(err)
			}
		}
		var got strings.Builder
		if err := d.writeTo(&got); err != nil || got.String() != c[2]+"\n" {
			t.Errorf("%s: got %s, %v, want %s", path, &got, err, c[2])
		}
	}
}

func TestJSONStream_LinesOnlyOnRequest(t *testing.T) {
	for accept, want := range map[string]bool{
		"": false, "*/*": false, "application/json, application/x-ndjson": false, "application/x-ndjson;q=0": false,
		"application/x-ndjson": true, "Application/X-NDJSON, application/json": true, "application/json;q=0.5, application/x-ndjson": true,
	} {
		if prefersLines(http.Header{"Accept": {accept}}) != want {
			t.Errorf("Accept: %s: want %t", accept, want)
		}
	}
	if audit := pembav1.AuditService_ReadAuditTrail_FullMethodName; !isEndless(audit, []byte(`{"follow": true}`)) ||
		isEndless(audit, []byte(`{"follow": false}`)) {
		t.Error("only an audit trail with follow has no end")
	}
}
