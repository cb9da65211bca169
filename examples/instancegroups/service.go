package main

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/compute/v1/instancegroup"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/iam/iamclient"
)

// maxSize is the maximum number of machines of a group.
const maxSize = 100

// service implements InstanceGroupService. Every method asks pemba to authorize the caller before
// it does anything.
type service struct {
	instancegroup.UnimplementedInstanceGroupServiceServer
	iam        *iamClient
	cloud      *cloud
	operations *operations

	mu sync.Mutex
	// groups maps IDs to instance groups.
	groups map[string]*group
}

func newService(ctx context.Context, pemba *iamClient) *service {
	return &service{
		iam:        pemba,
		cloud:      &cloud{iam: pemba, machines: map[string]*machine{}, targets: map[string][]string{}},
		operations: &operations{ctx: ctx, iam: pemba, all: map[string]*groupOperation{}},
		groups:     map[string]*group{},
	}
}

// pathOf returns the resource path of a group, which is the group followed by its folder.
func pathOf(g *instancegroup.InstanceGroup) []iamclient.Resource {
	return []iamclient.Resource{groupResource(g.GetId()), iamclient.Folder(g.GetFolderId())}
}

// group looks up an instance group and checks that the caller has the permission
// "compute.instanceGroups."+permission on it.
func (s *service) group(ctx context.Context, id, permission string) (*group, error) {
	s.mu.Lock()
	g := s.groups[id]
	s.mu.Unlock()
	if g == nil {
		return nil, status.Errorf(codes.NotFound, "there is no instance group %s", id)
	}
	return g, s.iam.authorize(ctx, callerToken(ctx), "compute.instanceGroups."+permission, pathOf(g.spec())...)
}

func (s *service) Get(ctx context.Context, r *instancegroup.GetInstanceGroupRequest) (*instancegroup.InstanceGroup, error) {
	g, err := s.group(ctx, r.GetInstanceGroupId(), "get")
	if err != nil {
		return nil, err
	}
	return g.spec(), nil
}

// List returns all groups of a folder on one page.
func (s *service) List(ctx context.Context, r *instancegroup.ListInstanceGroupsRequest) (*instancegroup.ListInstanceGroupsResponse, error) {
	if err := s.iam.authorize(ctx, callerToken(ctx), "compute.instanceGroups.list", iamclient.Folder(r.GetFolderId())); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []*instancegroup.InstanceGroup
	for _, g := range s.groups {
		if spec := g.spec(); spec.GetFolderId() == r.GetFolderId() {
			all = append(all, spec)
		}
	}
	slices.SortFunc(all, func(a, b *instancegroup.InstanceGroup) int {
		return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetId(), b.GetId()))
	})
	return &instancegroup.ListInstanceGroupsResponse{InstanceGroups: all}, nil
}

func (s *service) ListInstances(
	ctx context.Context, r *instancegroup.ListInstanceGroupInstancesRequest,
) (*instancegroup.ListInstanceGroupInstancesResponse, error) {
	g, err := s.group(ctx, r.GetInstanceGroupId(), "listInstances")
	if err != nil {
		return nil, err
	}
	var all []*instancegroup.ManagedInstance
	for _, id := range g.machineIDs() {
		m, ok := s.cloud.machine(id)
		if !ok {
			continue
		}
		state := instancegroup.ManagedInstance_STOPPED
		if m.running {
			state = instancegroup.ManagedInstance_RUNNING_ACTUAL
		}
		all = append(all, &instancegroup.ManagedInstance{Id: id, InstanceId: id, Name: m.name, Status: state})
	}
	return &instancegroup.ListInstanceGroupInstancesResponse{Instances: all}, nil
}

// Create creates an instance group. It registers the group with pemba first, so nothing is created
// if the user may not use the service account or if that account is in another folder.
func (s *service) Create(ctx context.Context, r *instancegroup.CreateInstanceGroupRequest) (*operation.Operation, error) {
	token := callerToken(ctx)
	if err := s.iam.authorize(ctx, token, "compute.instanceGroups.create", iamclient.Folder(r.GetFolderId())); err != nil {
		return nil, err
	}

	spec := &instancegroup.InstanceGroup{
		Id:                          uuid.NewString(),
		FolderId:                    r.GetFolderId(),
		CreatedAt:                   timestamppb.Now(),
		Name:                        r.GetName(),
		Description:                 r.GetDescription(),
		Labels:                      r.GetLabels(),
		InstanceTemplate:            r.GetInstanceTemplate(),
		ScalePolicy:                 r.GetScalePolicy(),
		DeployPolicy:                r.GetDeployPolicy(),
		AllocationPolicy:            r.GetAllocationPolicy(),
		LoadBalancerSpec:            r.GetLoadBalancerSpec(),
		ApplicationLoadBalancerSpec: r.GetApplicationLoadBalancerSpec(),
		ServiceAccountId:            r.GetServiceAccountId(),
		Status:                      instancegroup.InstanceGroup_STARTING,
	}
	if err := validateSpec(spec); err != nil {
		return nil, err
	}

	if err := s.iam.register(ctx, spec.Id, spec.FolderId, spec.ServiceAccountId, token); err != nil {
		// The registration may have succeeded in spite of the error, so undo it.
		if isOutcomeUnknown(err) {
			_ = s.iam.unregister(context.WithoutCancel(ctx), spec.Id)
		}
		return nil, err
	}

	g := &group{iam: s.iam, cloud: s.cloud, current: spec}
	s.mu.Lock()
	s.groups[spec.Id] = g
	s.mu.Unlock()

	metadata := &instancegroup.CreateInstanceGroupMetadata{InstanceGroupId: spec.Id}
	return s.change(g, "Create instance group", metadata, func(*instancegroup.InstanceGroup) error { return nil })
}

// isOutcomeUnknown reports whether a change that failed may have taken effect.
func isOutcomeUnknown(err error) bool {
	return slices.Contains([]codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Unknown}, status.Code(err))
}

// validateSpec returns an error if g uses a setting that this example does not support.
func validateSpec(g *instancegroup.InstanceGroup) error {
	scale := g.GetScalePolicy().GetFixedScale()
	switch {
	case scale == nil || scale.GetSize() < 1 || scale.GetSize() > maxSize:
		return status.Errorf(codes.InvalidArgument, "scale_policy.fixed_scale.size: use 1 to %d", maxSize)
	case g.GetInstanceTemplate().GetServiceAccountId() != "":
		return status.Error(codes.InvalidArgument, "instance_template.service_account_id: the machines of this example run as no account")
	}
	return nil
}

// Update changes the fields in the update mask. To change the service account, the user must be
// allowed to use the new account.
func (s *service) Update(ctx context.Context, r *instancegroup.UpdateInstanceGroupRequest) (*operation.Operation, error) {
	g, err := s.group(ctx, r.GetInstanceGroupId(), "update")
	if err != nil {
		return nil, err
	}
	metadata := &instancegroup.UpdateInstanceGroupMetadata{InstanceGroupId: r.GetInstanceGroupId()}
	return s.change(g, "Update instance group", metadata, func(spec *instancegroup.InstanceGroup) error {
		account := spec.GetServiceAccountId()
		if err := copyFields(spec, r); err != nil {
			return err
		}
		if err := validateSpec(spec); err != nil || spec.GetServiceAccountId() == account {
			return err
		}
		return s.iam.changeAccount(ctx, spec.GetId(), spec.GetServiceAccountId(), callerToken(ctx))
	})
}

// copyFields copies the fields in r's update mask from r to the fields of the same names in spec.
func copyFields(spec *instancegroup.InstanceGroup, r *instancegroup.UpdateInstanceGroupRequest) error {
	paths := r.GetUpdateMask().GetPaths()
	if len(paths) == 0 {
		return status.Error(codes.InvalidArgument, "update_mask: name the fields to update")
	}
	from, to := r.ProtoReflect(), spec.ProtoReflect()
	for _, path := range paths {
		source := from.Descriptor().Fields().ByTextName(path)
		target := to.Descriptor().Fields().ByTextName(path)
		switch {
		case source == nil || target == nil:
			return status.Errorf(codes.InvalidArgument, "update_mask: %.100q cannot be updated", path)
		case from.Has(source):
			to.Set(target, from.Get(source))
		default:
			to.Clear(target)
		}
	}
	return nil
}

func (s *service) Start(ctx context.Context, r *instancegroup.StartInstanceGroupRequest) (*operation.Operation, error) {
	metadata := &instancegroup.StartInstanceGroupMetadata{InstanceGroupId: r.GetInstanceGroupId()}
	return s.setStatus(ctx, r.GetInstanceGroupId(), "start", metadata, instancegroup.InstanceGroup_STARTING)
}

func (s *service) Stop(ctx context.Context, r *instancegroup.StopInstanceGroupRequest) (*operation.Operation, error) {
	metadata := &instancegroup.StopInstanceGroupMetadata{InstanceGroupId: r.GetInstanceGroupId()}
	return s.setStatus(ctx, r.GetInstanceGroupId(), "stop", metadata, instancegroup.InstanceGroup_STOPPING)
}

// Delete deletes the machines, the account's key, and finally the registration. If one of these steps fails,
// the group remains, and Delete can be retried.
func (s *service) Delete(ctx context.Context, r *instancegroup.DeleteInstanceGroupRequest) (*operation.Operation, error) {
	metadata := &instancegroup.DeleteInstanceGroupMetadata{InstanceGroupId: r.GetInstanceGroupId()}
	return s.setStatus(ctx, r.GetInstanceGroupId(), "delete", metadata, instancegroup.InstanceGroup_DELETING)
}

// setStatus authorizes action on a group, sets the group's status and starts an operation that
// carries out the action.
func (s *service) setStatus(
	ctx context.Context, id, action string, metadata proto.Message, newStatus instancegroup.InstanceGroup_Status,
) (*operation.Operation, error) {
	g, err := s.group(ctx, id, action)
	if err != nil {
		return nil, err
	}
	return s.change(g, strings.ToUpper(action[:1])+action[1:]+" instance group", metadata, func(spec *instancegroup.InstanceGroup) error {
		spec.Status = newStatus
		return nil
	})
}

// change edits the specification of a group and starts an operation that brings the machines in
// line with it.
func (s *service) change(g *group, description string, metadata proto.Message, edit func(*instancegroup.InstanceGroup) error) (*operation.Operation, error) {
	if err := g.begin(edit); err != nil {
		return nil, err
	}
	return s.operations.start(description, pathOf(g.spec()), metadata, func(ctx context.Context) (proto.Message, error) {
		// Release the group before the operation is marked done, so that the client's next one can start.
		defer g.end()
		if err := g.converge(ctx); err != nil {
			return nil, err
		}
		spec := g.spec()
		if spec.GetStatus() != instancegroup.InstanceGroup_DELETING {
			return spec, nil
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.groups, spec.GetId())
		return &emptypb.Empty{}, nil
	}), nil
}
