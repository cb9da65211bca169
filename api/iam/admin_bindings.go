package iam

import (
	"context"
	"fmt"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func coreBinding(b *pb.AccessBinding) core.Binding {
	return core.Binding{RoleID: b.GetRoleId(), Subject: coreSubject(b.GetSubject()), ExpiresAt: timeOf(b.GetExpireTime())}
}

func pbDelta(d core.BindingDelta) *pb.AccessBindingDelta {
	m := &pb.AccessBindingDelta{Action: pb.AccessBindingDelta_ACTION_ADD, AccessBinding: pbBinding(d.Binding)}
	if d.Remove {
		m.Action = pb.AccessBindingDelta_ACTION_REMOVE
	}
	return m
}

// coreDeltas converts changes to access bindings. It returns an error if a change has no action.
func coreDeltas(deltas []*pb.AccessBindingDelta) ([]core.BindingDelta, error) {
	out := make([]core.BindingDelta, len(deltas))
	for i, d := range deltas {
		out[i].Binding = coreBinding(d.GetAccessBinding())
		switch d.GetAction() {
		case pb.AccessBindingDelta_ACTION_ADD:
			// A delta adds its binding by default.
		case pb.AccessBindingDelta_ACTION_REMOVE:
			out[i].Remove = true
		default:
			return nil, invalid(fmt.Sprintf("access_binding_deltas[%d].action", i), "expected ACTION_ADD or ACTION_REMOVE", "set the action")
		}
	}
	return out, nil
}

func (admin adminServer) listAccessBindings(ctx context.Context, call *core.Call, r *pb.ListAccessBindingsRequest) (*pb.ListAccessBindingsResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	list := admin.iam.Bindings
	if r.GetIncludeExpired() {
		list = admin.iam.StoredBindings
	}
	bindings, next, err := list(ctx, call, resource, pageIn(r))
	return &pb.ListAccessBindingsResponse{AccessBindings: mapSlice(bindings, pbBinding), NextPageToken: next}, err
}

func (admin adminServer) setAccessBindings(ctx context.Context, call *core.Call, r *pb.SetAccessBindingsRequest) (*pb.SetAccessBindingsResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	op, err := admin.iam.SetBindings(ctx, call, resource, mapSlice(r.GetAccessBindings(), coreBinding))
	return responseOf(op, err, func(op *core.Operation) *pb.SetAccessBindingsResponse {
		return &pb.SetAccessBindingsResponse{EffectiveDeltas: mapSlice(op.Deltas, pbDelta), OperationId: op.ID, Warnings: op.Warnings}
	})
}

func (admin adminServer) updateAccessBindings(
	ctx context.Context, call *core.Call, r *pb.UpdateAccessBindingsRequest,
) (*pb.UpdateAccessBindingsResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	deltas, err := coreDeltas(r.GetAccessBindingDeltas())
	if err != nil {
		return nil, err
	}
	op, err := admin.iam.UpdateBindings(ctx, call, resource, deltas)
	return responseOf(op, err, func(op *core.Operation) *pb.UpdateAccessBindingsResponse {
		return &pb.UpdateAccessBindingsResponse{EffectiveDeltas: mapSlice(op.Deltas, pbDelta), OperationId: op.ID, Warnings: op.Warnings}
	})
}
