package server

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestMaxStaleness_HasLimits(t *testing.T) {
	for d, ok := range map[time.Duration]bool{0: true, time.Second: false, time.Minute: true, 24 * time.Hour: true, 25 * time.Hour: false} {
		c := Config{MaxStaleness: d}.withDefaults()
		if err := c.validate(); (err == nil) != ok {
			t.Errorf("%v: %v", d, err)
		}
	}
}

// One of two nodes is lost. After ten seconds, the other node still responds over gRPC and HTTP, and reports
// the age of its data. A stream of checks cannot report the age, so it fails. OpenFGA and AuthZEN requests
// without a consistency mode are served as soon as the node has no leader.
func TestMaxStaleness_ResponsesCarryTheirAge(t *testing.T) {
	t.Parallel() // it waits for ten seconds
	first := open(t, Config{
		Load: writePolicy(t, policyFile), MaxStaleness: time.Hour, OpenFGAConsistency: "latest-or-any", Cluster: ClusterConfig{RaftAddr: "127.0.0.1:0"},
	})
	other, err := Open(t.Context(),
		Config{DataDir: t.TempDir(), Log: discard, NodeID: "n2", Cluster: ClusterConfig{RaftAddr: "127.0.0.1:0", Join: []string{first.Addr()}}})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()

	conn, err := grpc.NewClient(first.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	until := func(what string, met func(context.Context) bool) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		for !met(ctx) {
			select {
			case <-tick.C:
			case <-ctx.Done():
				t.Fatal(what)
			}
		}
	}

	until("there are no two voters", func(ctx context.Context) bool {
		s, err := pb.NewClusterServiceClient(conn).GetStatus(ctx, &pb.GetStatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return len(s.GetMembers()) == 2 && s.GetMembers()[0].GetVoter() && s.GetMembers()[1].GetVoter()
	})

	const store = "/stores/" + shopID
	const key = `{"object": "doc:a", "relation": "viewer", "user": "user:ann"}`
	// On a busy machine, an election can interrupt each step of the setup.
	until("there is no store", func(ctx context.Context) bool {
		_, err := pb.NewTenantServiceClient(conn).CreateTenant(ctx, &pb.CreateTenantRequest{Name: shopID, OpenfgaStoreName: "shop"})
		return err == nil || status.Code(err) == codes.AlreadyExists
	})

	send := func(path, body string) (isOK, hasAge bool) {
		t.Helper()
		verb := http.MethodPost
		if body == "" {
			verb = http.MethodGet
		}
		request, err := http.NewRequestWithContext(t.Context(), verb, "http://"+first.Addr()+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}

		request.Header.Set("Content-Type", "application/json")
		reply, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer reply.Body.Close()
		return reply.StatusCode < http.StatusBadRequest, reply.Header.Get("Pemba-Data-Age") != ""
	}
	untilServed := func(path, body string) {
		t.Helper()
		until("there is no answer for "+path, func(context.Context) bool {
			isOK, _ := send(path, body)
			return isOK
		})
	}

	const latestCheck = `{"tuple_key": ` + key + `, "consistency": "HIGHER_CONSISTENCY"}`
	untilServed(store+"/authorization-models", `{"schema_version": "1.1", "type_definitions": [{"type": "user"}, {"type": "doc",
		"relations": {"viewer": {"this": {}}}, "metadata": {"relations": {"viewer": {"directly_related_user_types": [{"type": "user"}]}}}}]}`)
	untilServed(store+"/check", latestCheck)

	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	untilServed(store, "")
	for path, body := range map[string]string{
		store + "/check":                 `{"tuple_key": ` + key + `}`,
		store + "/batch-check":           `{"checks": [{"correlation_id": "a", "tuple_key": ` + key + `}]}`,
		store + "/streamed-list-objects": `{"type": "doc", "relation": "viewer", "user": "user:ann"}`,
		store + "/read":                  `{}`,
		store + "/authorization-models":  "",
		store:                            "",
		"/stores":                        "",
		"/access/v1/evaluation":          `{"subject": {"type": "user", "id": "ann"}, "action": {"name": "viewer"}, "resource": {"type": "doc", "id": "readme"}}`,
	} {
		if isOK, hasAge := send(path, body); !isOK || !hasAge {
			t.Errorf("%s: got success %v and an age %v, want both", path, isOK, hasAge)
		}
	}
	if isOK, hasAge := send(store+"/check", latestCheck); isOK || hasAge {
		t.Errorf("HIGHER_CONSISTENCY: got success %v and an age %v, want neither", isOK, hasAge)
	}

	query := &pb.CheckRequest{Object: &pb.Object{Type: "doc", Id: "readme"}, Permission: "viewer", Subject: &pb.Subject{Type: "user", Id: "ann"}}
	client := pb.NewPermissionServiceClient(conn)
	until("no answer carries its age", func(ctx context.Context) bool {
		var headers metadata.MD
		if reply, err := client.Check(ctx, query, grpc.Header(&headers)); err != nil || reply.GetDecision() != pb.Decision_DECISION_ALLOWED {
			t.Fatal(reply, err)
		}

		told := headers.Get("pemba-data-age")
		if len(told) == 0 {
			return false
		}
		if age, err := strconv.Atoi(told[0]); err != nil || age <= 10 || age > 120 {
			t.Errorf("age %q", told)
		}
		return true
	})

	reply, err := http.Post("http://"+first.Addr()+"/pemba.v1.PermissionService/Check", "application/json",
		strings.NewReader(`{"object": {"type": "doc", "id": "readme"}, "permission": "viewer", "subject": {"type": "user", "id": "ann"}}`))
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	if age, err := strconv.Atoi(reply.Header.Get("Pemba-Data-Age")); reply.StatusCode != http.StatusOK || err != nil || age <= 10 {
		t.Errorf("JSON: status %d, header %v", reply.StatusCode, reply.Header)
	}

	stream, err := client.StreamCheck(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&pb.StreamCheckRequest{Request: &pb.StreamCheckRequest_Check{Check: query}}); err != nil {
		t.Fatal(err)
	}
	if response, err := stream.Recv(); err != nil || response.GetError().GetReason() != "NODE_STALE" {
		t.Errorf("stream: %v, %v", response, err)
	}

	query.Consistency = &pb.Consistency{Mode: &pb.Consistency_Latest{}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := client.Check(ctx, query); status.Code(err) != codes.Unavailable && status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("latest: %v", err)
	}
}
