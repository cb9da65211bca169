package main

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/iam/iamclient"
)

// cloud simulates the services that instance groups are built on, namely virtual machines and load
// balancers. Like the real services, it asks pemba to authorize every call.
type cloud struct {
	iam *iamClient

	mu sync.Mutex
	// machines maps machine IDs to machines.
	machines map[string]*machine
	// targets maps each target group of a load balancer to the IDs of its machines.
	targets map[string][]string
}

type machine struct {
	folderID, name string
	running        bool
}

// balancerRoles maps each kind of load balancer to the role that is needed to change its targets.
var balancerRoles = map[string]string{"load-balancer": "load-balancer.editor", "alb": "alb.editor"}

// authorize returns an error unless the owner of token has permission in the folder. If the permission
// is missing, the error suggests granting role.
func (c *cloud) authorize(ctx context.Context, token, folderID, permission, role string) error {
	err := c.iam.authorize(ctx, token, permission, iamclient.Folder(folderID))
	if status.Code(err) == codes.PermissionDenied {
		return status.Errorf(codes.PermissionDenied, "%s; grant it the role %s", status.Convert(err).Message(), role)
	}
	return err
}

func (c *cloud) createMachine(ctx context.Context, token, folderID, name string) (id string, err error) {
	if err := c.authorize(ctx, token, folderID, "compute.instances.create", "compute.editor"); err != nil {
		return "", err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	id = uuid.NewString()
	c.machines[id] = &machine{folderID: folderID, name: name, running: true}
	return id, nil
}

// changeMachine starts, stops or deletes a machine. The action is "start", "stop" or "delete".
func (c *cloud) changeMachine(ctx context.Context, token, id, action string) error {
	m, ok := c.machine(id)
	if !ok {
		return status.Errorf(codes.NotFound, "there is no machine %s", id)
	}
	if err := c.authorize(ctx, token, m.folderID, "compute.instances."+action, "compute.editor"); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if action == "delete" {
		delete(c.machines, id)
		return nil
	}
	c.machines[id].running = action == "start"
	return nil
}

func (c *cloud) machine(id string) (machine, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.machines[id]; m != nil {
		return *m, true
	}
	return machine{}, false
}

// setTargets replaces the machines in the named target group of a load balancer. It creates the
// target group if necessary, and deletes it if machines is empty.
func (c *cloud) setTargets(ctx context.Context, token, balancer, folderID, name string, machines []string) error {
	id := fmt.Sprintf("%s/%s/%s", balancer, folderID, name)
	c.mu.Lock()
	current, exists := c.targets[id]
	c.mu.Unlock()
	action := "update"
	switch {
	case slices.Equal(current, machines):
		return nil
	case !exists:
		action = "create"
	case len(machines) == 0:
		action = "delete"
	}
	if err := c.authorize(ctx, token, folderID, balancer+".targetGroups."+action, balancerRoles[balancer]); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.targets[id] = slices.Clone(machines)
	if len(machines) == 0 {
		delete(c.targets, id)
	}
	return nil
}
