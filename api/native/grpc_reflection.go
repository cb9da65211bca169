package native

import (
	"slices"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/internal/work"
)

// A reflectionRegistrar adapts a guard.Server to reflection.Register. It registers the reflection services
// with reflectionRules, and charges their CPU time to the caller.
type reflectionRegistrar struct{ *guard.Server }

func (r reflectionRegistrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	charged := *desc
	charged.Streams = slices.Clone(desc.Streams)
	for i, method := range desc.Streams {
		charged.Streams[i].Handler = func(server any, stream grpc.ServerStream) error {
			s := &reflectionStream{ServerStream: stream}
			defer func() { s.step.End() }()
			return method.Handler(server, s)
		}
	}
	r.Register(guard.Service{Desc: &charged, Impl: impl, Rules: reflectionRules, Bare: true, MaxRequestBytes: maxBareRequest})
}

// A reflectionStream charges the caller for the CPU time between each request and its response. This matters
// because a request of a few bytes can make the reflection service encode the descriptors of whole files.
type reflectionStream struct {
	grpc.ServerStream
	// step is the scheduler task for the most recent request.
	step *work.Task
}

func (s *reflectionStream) RecvMsg(m any) error {
	s.step.End()
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	_, s.step = work.BeginStep(s.Context())
	return nil
}

func (s *reflectionStream) SendMsg(m any) error {
	s.step.End()
	return s.ServerStream.SendMsg(m)
}
