package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/bench"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// pembaServer is the backend for pemba's native API. Each call of install creates a tenant.
type pembaServer struct {
	conns  []*grpc.ClientConn
	level  *pb.Consistency
	tenant string // empty until a population is installed
}

func openPemba(addr, token string, connections int, c consistency) (*pembaServer, error) {
	conns, err := dial(addr, token, connections)
	if err != nil {
		return nil, err
	}
	return newPemba(conns, c), nil
}

func newPemba(conns []*grpc.ClientConn, c consistency) *pembaServer {
	s := &pembaServer{conns: conns, level: &pb.Consistency{Mode: &pb.Consistency_Any{Any: &pb.Consistency_AnyMode{}}}}
	if c == full {
		s.level = &pb.Consistency{Mode: &pb.Consistency_Latest{Latest: &pb.Consistency_LatestMode{}}}
	}
	return s
}

func (s *pembaServer) install(ctx context.Context, p *bench.Population) (time.Duration, error) {
	if err := s.remove(ctx); err != nil {
		return 0, err
	}
	name := "bench-" + strconv.FormatInt(time.Now().UnixNano(), 36)
	if _, err := pb.NewTenantServiceClient(s.conns[0]).CreateTenant(ctx, &pb.CreateTenantRequest{Name: name}); err != nil {
		return 0, fmt.Errorf("create tenant %s: %w", name, err)
	}
	s.tenant = name
	installed, err := p.Install(ctx, s.conns[0], name)
	return time.Duration(installed.Seconds * float64(time.Second)), err
}

func (s *pembaServer) remove(ctx context.Context) error {
	if s.tenant == "" {
		return nil
	}
	_, err := pb.NewTenantServiceClient(s.conns[0]).DeleteTenant(ctx, &pb.DeleteTenantRequest{Name: s.tenant})
	if err != nil {
		return fmt.Errorf("delete tenant %s: %w", s.tenant, err)
	}
	s.tenant = ""
	return nil
}

func (s *pembaServer) close() { closeAll(s.conns) }

func (s *pembaServer) clients() []bench.Client {
	var all []bench.Client
	for _, conn := range s.conns {
		all = append(all, &pembaClient{s, pb.NewPermissionServiceClient(conn), pb.NewTupleServiceClient(conn)})
	}
	return all
}

// pembaClient implements bench.Client with pemba's native API.
type pembaClient struct {
	*pembaServer
	permissions pb.PermissionServiceClient
	tuples      pb.TupleServiceClient
}

// isAllowed reports whether d allows access. A conditional decision is an error, because the workloads have
// no caveats.
func isAllowed(d pb.Decision) (bool, error) {
	if d != pb.Decision_DECISION_ALLOWED && d != pb.Decision_DECISION_DENIED {
		return false, fmt.Errorf("the decision is %s", d)
	}
	return d == pb.Decision_DECISION_ALLOWED, nil
}

func (c *pembaClient) Check(q bench.Query) func(context.Context) (bool, error) {
	request := q.Request(c.tenant)
	request.Consistency = c.level
	return func(ctx context.Context) (bool, error) {
		response, err := c.permissions.Check(ctx, request)
		if err != nil {
			return false, err
		}
		return isAllowed(response.GetDecision())
	}
}

func (c *pembaClient) ListObjects(q bench.Query) func(context.Context, func(string)) error {
	one := q.Request(c.tenant)
	request := &pb.ListObjectsRequest{
		Tenant:             c.tenant,
		Type:               q.Object.Type,
		Permission:         q.Permission,
		Subject:            one.Subject,
		Consistency:        c.level,
		IncludeConditional: true,
		IncludeErrors:      true,
	}
	return func(ctx context.Context, yield func(string)) error {
		stream, err := c.permissions.ListObjects(ctx, request)
		if err != nil {
			return err
		}
		return readStream(stream, func(m *pb.ListObjectsResponse) error { return listedIDs(m.GetObjects(), yield) })
	}
}

func (c *pembaClient) ListSubjects(q bench.Query) func(context.Context, func(string)) error {
	one := q.Request(c.tenant)
	request := &pb.ListSubjectsRequest{
		Tenant:             c.tenant,
		Object:             one.Object,
		Permission:         q.Permission,
		SubjectType:        q.Subject.Type,
		Consistency:        c.level,
		IncludeConditional: true,
		IncludeErrors:      true,
	}
	return func(ctx context.Context, yield func(string)) error {
		stream, err := c.permissions.ListSubjects(ctx, request)
		if err != nil {
			return err
		}
		return readStream(stream, func(m *pb.ListSubjectsResponse) error { return listedIDs(m.GetSubjects(), yield) })
	}
}

// listedIDs yields the IDs in one message of a list.
func listedIDs[R interface {
	GetId() string
	GetDecision() pb.Decision
	GetError() *pb.Error
}](part []R, yield func(string)) error {
	for _, one := range part {
		if one.GetDecision() != pb.Decision_DECISION_ALLOWED {
			return fmt.Errorf("%s is listed with %s %s", one.GetId(), one.GetDecision(), one.GetError().GetMessage())
		}
		yield(one.GetId())
	}
	return nil
}

// readStream reads all messages of a stream.
func readStream[M any](stream interface{ Recv() (*M, error) }, each func(*M) error) error {
	for {
		message, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := each(message); err != nil {
			return err
		}
	}
}

func (c *pembaClient) Write(touch, remove []tuple.Tuple) func(context.Context) error {
	request := &pb.WriteRequest{Tenant: c.tenant}
	for _, t := range touch {
		request.Updates = append(request.Updates, &pb.Update{Operation: pb.Update_OPERATION_TOUCH, Tuple: tuplepb.Tuple(t)})
	}
	for _, t := range remove {
		request.Updates = append(request.Updates, &pb.Update{Operation: pb.Update_OPERATION_DELETE, Tuple: tuplepb.Tuple(t)})
	}
	return func(ctx context.Context) error {
		_, err := c.tuples.Write(ctx, request)
		return err
	}
}
