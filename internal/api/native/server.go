// Package native is the front door of pemba's own API, pemba.v1 over gRPC. It
// translates requests, answers and errors and decides nothing.
package native

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/reflection"

	"github.com/pemba-authz/pemba/internal/api/guard"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A Server serves pemba.v1 and reflection. Its methods may be called from any goroutine.
type Server struct{ streams *streams }

// Register adds the API to a server.
func Register(to *guard.Server, c Config) *Server {
	c = c.withDefaults()
	streams := &streams{
		reads:   newPlaces(c.MaxReads, "TOO_MANY_READS", "reads and lists"),
		watches: newPlaces(c.MaxWatches, "TOO_MANY_STREAMS", "watches, imports and streams of checks"),
		stall:   c.MaxStall, beat: c.Heartbeat, stopping: to.Stopping(),
	}
	b := base{service: c.Service, maxWait: c.MaxWait, streams: streams, log: to.Log, tracer: to.Tracer, slow: to.SlowLog}
	to.Register(
		guard.Service{Desc: &pembav1.PermissionService_ServiceDesc, Impl: newPermissionServer(b, to.Meter), Status: b.status, Question: true},
		guard.Service{Desc: &pembav1.TupleService_ServiceDesc, Impl: &tupleServer{base: b}, Status: b.status},
		guard.Service{Desc: &pembav1.SchemaService_ServiceDesc, Impl: &schemaServer{base: b}, Status: b.status},
		guard.Service{Desc: &pembav1.TenantService_ServiceDesc, Impl: &tenantServer{base: b}, Status: b.status},
		guard.Service{Desc: &pembav1.ClusterService_ServiceDesc, Impl: &clusterServer{base: b, version: c.Version}, Status: b.status},
		guard.Service{Desc: &pembav1.AuditService_ServiceDesc, Impl: &auditServer{base: b}, Status: b.status},
		guard.Service{Desc: &pembav1.CallerService_ServiceDesc, Impl: callerServer{}, Status: b.status},
		guard.Service{Desc: &pembav1.BenchService_ServiceDesc, Impl: newBenchServer(), Status: b.status, Bare: true},
	)
	to.Transcode(b.transcoding())
	to.Handle(descriptionHandler)
	reflection.Register(reflected{to, b})
	return &Server{streams}
}

// reflected registers the services of gRPC reflection, which describes all others.
type reflected struct {
	*guard.Server
	base base
}

func (r reflected) RegisterService(desc *grpc.ServiceDesc, impl any) {
	r.Register(guard.Service{Desc: desc, Impl: impl, Status: r.base.status, Bare: true})
}

// Stats has the number of open streams, and the limits.
type Stats struct {
	Reads, MaxReads     int // reads, exports, lists, expansions, explanations, deletions
	Watches, MaxWatches int // watches, imports, streams of checks
}

// Stats returns the current numbers.
func (s *Server) Stats() Stats {
	return Stats{Reads: s.streams.reads.count(), MaxReads: s.streams.reads.most, Watches: s.streams.watches.count(), MaxWatches: s.streams.watches.most}
}
