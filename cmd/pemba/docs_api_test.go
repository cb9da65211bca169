//go:build unix

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protojson"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// Import requires gRPC, so its example in the API reference is not a console block. It has one JSON block with
// the requests, and one with the responses.
func TestDocs_ImportExampleGetsItsResponses(t *testing.T) {
	t.Parallel()
	found := blocks(t, "../../docs/reference/api.md", "json")
	if len(found) != 2 {
		t.Fatalf("got %d JSON blocks, want only the requests and the responses of Import; test any others, too", len(found))
	}
	requests, responses := found[0], found[1]

	addr := serveForTest(t)
	if status, _, stderr := pemba("", "import", "--addr", addr, "../../examples/docs.yaml"); status != 0 {
		t.Fatalf("got status %d, want the example data to load: %s", status, stderr)
	}
	conn := harness.Must(grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	stream := harness.Must(pb.NewTupleServiceClient(conn).Import(harness.Context(t)))

	for decoder := json.NewDecoder(strings.NewReader(requests)); decoder.More(); {
		var text json.RawMessage
		harness.NoError(t, decoder.Decode(&text))
		var request pb.ImportRequest
		harness.NoError(t, protojson.Unmarshal(text, &request))
		harness.NoError(t, stream.Send(&request))
	}
	harness.NoError(t, stream.CloseSend())

	var got bytes.Buffer
	for {
		response, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		harness.NoError(t, err)
		// protojson varies its whitespace on purpose, so compare without any.
		harness.NoError(t, json.Compact(&got, harness.Must(protojson.Marshal(response))))
		got.WriteByte('\n')
	}
	if want := strings.Fields(strings.ReplaceAll(responses, " ", "")); !matches(want, got.String()) {
		t.Errorf("got the responses\n%swant\n%s", &got, responses)
	}
}
