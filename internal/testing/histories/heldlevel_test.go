//go:build linux

package histories

import (
	"context"
	"fmt"
	"strings"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	level6Tenant = "level6"
	level6Schema = "use expiration\ncaveat c(text string) { text != \"\" }\ndefinition user {}\n" +
		"definition doc { relation viewer: user | user with c | user with expiration }\n"
)

// A level6Request is one that only a cluster of feature level 6 accepts.
type level6Request struct {
	what   string
	schema string // if write is nil
	write  *pb.WriteRequest
	store  bool // create an OpenFGA store instead
}

func level6Requests() []level6Request {
	write := func(n int, metadata string, change func(*pb.Tuple)) *pb.WriteRequest {
		r := &pb.WriteRequest{Tenant: level6Tenant, MetadataJson: metadata}
		for i := range n {
			t := &pb.Tuple{Object: &pb.Object{Type: "doc", Id: fmt.Sprintf("%01000d", i)}, Relation: "viewer", Subject: &pb.Subject{Type: "user", Id: "ann"}}
			change(t)
			r.Updates = append(r.Updates, &pb.Update{Operation: pb.Update_OPERATION_TOUCH, Tuple: t})
		}
		return r
	}
	return []level6Request{
		{what: "a write of 2 MiB", write: write(2000, "", func(*pb.Tuple) {})},
		{what: "metadata", write: write(1, `{"a":1}`, func(*pb.Tuple) {})},
		{what: "the year 9999", write: write(1, "", func(t *pb.Tuple) { t.Expires = timestamppb.New(time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)) })},
		{what: "a context of 64 KiB", write: write(1, "", func(t *pb.Tuple) {
			t.Caveat = &pb.Caveat{Name: "c", ContextJson: `{"text":"` + strings.Repeat("x", 65_000) + `"}`}
		})},
		{what: "a schema of 1 MiB", schema: level6Schema + "//" + strings.Repeat(".", 1_000_000)},
		{what: "a long type", schema: level6Schema + "definition " + strings.Repeat("t", 254) + " {}"},
		{what: "a long caveat", schema: level6Schema + "caveat " + strings.Repeat("c", 254) + "(a bool) { a }"},
		{what: "capitals in a caveat's name", schema: level6Schema + "caveat isOpen(a bool) { a }"},
		{what: "uint as int", schema: level6Schema + "caveat small(size uint) { size < 100 }"},
		{what: "optional syntax", schema: level6Schema + `caveat site(m map<string>) { m.?site.orValue("none") == "a" }`},
		{what: "use on the line of a definition", schema: strings.Replace(level6Schema, "\n", " ", 1)},
		{what: "a store", store: true},
		{what: "use openfga", schema: "use openfga\n" + level6Schema},
	}
}

func (r *level6Request) send(ctx context.Context, conn *grpc.ClientConn) (err error) {
	if r.store {
		_, err = fga.NewOpenFGAServiceClient(conn).CreateStore(ctx, &fga.CreateStoreRequest{Name: level6Tenant})
	} else if r.write != nil {
		_, err = pb.NewTupleServiceClient(conn).Write(ctx, r.write)
	} else {
		_, err = pb.NewSchemaServiceClient(conn).WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: level6Tenant, Schema: r.schema})
	}
	return err
}

// isLevelError reports whether err is a refusal because of the feature level. The OpenFGA API has no reasons.
func isLevelError(err error) bool {
	return failover.Reason(err) == "LEVEL" || err != nil && strings.Contains(err.Error(), "needs feature level 6")
}

// checkLevel6 sends every request that needs level 6 to every node. At a lower level all must be refused
// because of that, otherwise none.
func (r *run) checkLevel6(ctx context.Context, level int) error {
	settled := func(call func() error) (err error) {
		_ = retryUntil(ctx, func() error {
			if err = call(); failover.IsTemporary(err) || level >= 6 && isLevelError(err) { // a follower may lag
				return err
			}
			return nil
		})
		return err
	}
	first := r.cluster.conns[0]
	if err := settled(func() error {
		_, err := pb.NewTenantServiceClient(first).CreateTenant(ctx, &pb.CreateTenantRequest{Name: level6Tenant})
		if err != nil && failover.Reason(err) != "TENANT_EXISTS" {
			return err
		}
		return (&level6Request{schema: level6Schema}).send(ctx, first)
	}); err != nil {
		return err
	}
	for _, request := range level6Requests() {
		for i, conn := range r.cluster.conns {
			err := settled(func() error { return request.send(ctx, conn) })
			if level < 6 && !isLevelError(err) || level >= 6 && err != nil {
				return fmt.Errorf("%s at level %d on node %d: the error is %w", request.what, level, i+1, err)
			}
		}
	}
	return nil
}
