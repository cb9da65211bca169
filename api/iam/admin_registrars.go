package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func coreRegistrar(r *pb.Registrar) core.Registrar {
	return core.Registrar{Service: r.GetService(), AccountID: r.GetServiceAccountId()}
}

func (admin adminServer) addRegistrar(ctx context.Context, call *core.Call, r *pb.AddRegistrarRequest) (*pb.AddRegistrarResponse, error) {
	op, err := admin.iam.AddRegistrar(ctx, call, coreRegistrar(r.GetRegistrar()))
	return responseOf(op, err, func(op *core.Operation) *pb.AddRegistrarResponse {
		return &pb.AddRegistrarResponse{OperationId: op.ID}
	})
}

func (admin adminServer) removeRegistrar(ctx context.Context, call *core.Call, r *pb.RemoveRegistrarRequest) (*pb.RemoveRegistrarResponse, error) {
	op, err := admin.iam.RemoveRegistrar(ctx, call, coreRegistrar(r.GetRegistrar()))
	return responseOf(op, err, func(op *core.Operation) *pb.RemoveRegistrarResponse {
		return &pb.RemoveRegistrarResponse{OperationId: op.ID}
	})
}

func (admin adminServer) listRegistrars(ctx context.Context, call *core.Call, _ *pb.ListRegistrarsRequest) (*pb.ListRegistrarsResponse, error) {
	all, err := admin.iam.Registrars(ctx, call)
	if err != nil {
		return nil, err
	}
	return &pb.ListRegistrarsResponse{Registrars: mapSlice(all, func(r core.Registrar) *pb.Registrar {
		return &pb.Registrar{Service: r.Service, ServiceAccountId: r.AccountID}
	})}, nil
}
