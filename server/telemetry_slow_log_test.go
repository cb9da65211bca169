package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Requests of each kind are in the log of slow requests, with the tuples that they have read.
func TestLogSlow_CoversEveryAdapter(t *testing.T) {
	var log bytes.Buffer
	logger := slog.New(slog.NewJSONHandler(&log, nil))
	s, err := Open(t.Context(), Config{DataDir: t.TempDir(), Load: writePolicy(t, policyFile), Log: logger, SlowRequestThreshold: 1})
	if err != nil {
		t.Fatal(err)
	}

	conn, err := grpc.NewClient(s.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	client := pb.NewPermissionServiceClient(conn)

	readme, ann := &pb.Object{Type: "doc", Id: "readme"}, &pb.Subject{Type: "user", Id: "ann"}
	query := &pb.CheckRequest{Object: readme, Permission: "viewer", Subject: ann}
	if _, err := client.Check(t.Context(), query); err != nil {
		t.Fatal(err)
	}

	list, err := client.ListObjects(t.Context(), &pb.ListObjectsRequest{Type: "doc", Permission: "viewer", Subject: ann})
	for err == nil {
		_, err = list.Recv()
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}

	stream, err := client.StreamCheck(t.Context())
	if err == nil {
		err = stream.Send(&pb.StreamCheckRequest{Request: &pb.StreamCheckRequest_Check{Check: query}})
	}
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}

	reply, err := http.Post("http://"+s.Addr()+"/pemba.v1.TupleService/Read", "application/json", strings.NewReader(`{"filter": {"type": "doc"}}`))
	if err == nil {
		_, err = io.Copy(io.Discard, reply.Body)
		reply.Body.Close()
	}
	if err != nil {
		t.Fatal(err)
	}

	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	worked := map[string]time.Duration{}
	for lines := json.NewDecoder(&log); lines.More(); {
		var line struct {
			Msg, Method, Tenant, Caller, Permission string
			Took, Worked                            time.Duration
		}
		if err := lines.Decode(&line); err != nil {
			t.Fatal(err)
		}
		if line.Msg == "slow request" && line.Tenant == "default" && line.Caller == "127.0.0.1" && line.Took > 0 {
			worked[line.Method] = line.Worked
			if !strings.HasSuffix(line.Method, "/Read") && line.Permission != "doc#viewer" {
				t.Errorf("got %+v, want the permission doc#viewer", line)
			}
		}
	}

	for _, method := range []string{"PermissionService/Check", "PermissionService/ListObjects", "StreamCheck/Check", "TupleService/Read"} {
		var found time.Duration
		for name, n := range worked {
			if strings.HasSuffix(name, method) {
				found = n
			}
		}
		if found == 0 {
			t.Errorf("%s is missing or has not worked: %v", method, worked)
		}
	}
}

var query = &pb.CheckRequest{Object: &pb.Object{Type: "doc", Id: "a"}, Permission: "view", Subject: &pb.Subject{Type: "user", Id: "ann"}}
