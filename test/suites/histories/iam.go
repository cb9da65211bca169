//go:build linux

package histories

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"time"

	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	ompb "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	rmpb "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/internal/wait"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// iamRun is a run in which clients change and check access in the IAM.
type iamRun struct {
	run
	world iamWorld

	mu      sync.Mutex // guards the fields below
	results []iamResult
	acks    []ack
}

// iamResult records one Authorize request and its result.
type iamResult struct {
	account, name, folder string // name is a role or a permission
	node                  string
	level                 level
	tokenRev              uint64 // revision of the token that was sent
	call                  timestamp
	rev                   uint64
	allowed               bool
}

// ack records when a change was acknowledged, and a revision that includes the change.
type ack struct {
	time timestamp
	rev  uint64
}

// asOwner returns a context that authenticates requests as the IAM's first owner. The optional pairs are
// additional gRPC metadata keys and values.
func (w *iamWorld) asOwner(ctx context.Context, pairs ...string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, append(pairs, "authorization", "Bearer "+w.owner)...)
}

// initialize sets up the IAM, logs in as its first owner and creates the resources of the test. It
// must be called before faults are injected.
func (r *iamRun) initialize(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	private, public, err := credential.GenerateKey(2048)
	if err != nil {
		return err
	}
	conn := r.cluster.conns[0]
	created, err := iamv1.NewSetupServiceClient(conn).Initialize(ctx, &iamv1.InitializeRequest{PublicKey: public})
	if err != nil {
		return err
	}
	key := credential.KeyFile{ID: created.GetKeyId(), ServiceAccountID: created.GetServiceAccountId(), PrivateKey: private}
	jwt, err := key.Assertion(time.Now(), credential.VendorAudience)
	if err != nil {
		return err
	}
	token, err := iampb.NewIamTokenServiceClient(conn).Create(ctx, &iampb.CreateIamTokenRequest{Identity: &iampb.CreateIamTokenRequest_Jwt{Jwt: jwt}})
	if err != nil {
		return err
	}
	w := &r.world
	w.owner = token.GetIamToken()
	w.cloud = created.GetCloudId()
	w.folders = []string{created.GetFolderId()}
	return r.populate(w.asOwner(ctx), conn, created)
}

// populate creates a second folder, four service accounts, two groups and the custom role.
func (r *iamRun) populate(ctx context.Context, conn *grpc.ClientConn, created *iamv1.InitializeResponse) error {
	w := &r.world
	folder := &rmpb.CreateFolderMetadata{}
	op, err := rmpb.NewFolderServiceClient(conn).Create(ctx, &rmpb.CreateFolderRequest{CloudId: w.cloud, Name: "second"})
	if err != nil {
		return err
	}
	if err := op.GetMetadata().UnmarshalTo(folder); err != nil {
		return err
	}
	w.folders = append(w.folders, folder.GetFolderId())

	for i := range 4 {
		account := &iampb.CreateServiceAccountMetadata{}
		op, err := iampb.NewServiceAccountServiceClient(conn).Create(ctx, &iampb.CreateServiceAccountRequest{FolderId: w.folders[0], Name: fmt.Sprint("account-", i)})
		if err != nil {
			return err
		}
		if err := op.GetMetadata().UnmarshalTo(account); err != nil {
			return err
		}
		w.accounts = append(w.accounts, account.GetServiceAccountId())
	}

	for i := range 2 {
		group := &ompb.CreateGroupMetadata{}
		op, err := ompb.NewGroupServiceClient(conn).Create(ctx, &ompb.CreateGroupRequest{OrganizationId: created.GetOrganizationId(), Name: fmt.Sprint("group-", i)})
		if err != nil {
			return err
		}
		if err := op.GetMetadata().UnmarshalTo(group); err != nil {
			return err
		}
		w.groups = append(w.groups, group.GetGroupId())
	}

	return r.makeRole(ctx, conn, created.GetOrganizationId())
}

// makeRole creates the custom role and grants it to an account without other roles.
func (r *iamRun) makeRole(ctx context.Context, conn *grpc.ClientConn, organization string) error {
	w := &r.world
	admin := iamv1.NewAdminServiceClient(conn)
	role, err := admin.CreateRole(ctx, &iamv1.CreateRoleRequest{OrganizationId: organization, Name: "custom", Permissions: []string{customPermission[false]}})
	if err != nil {
		return err
	}
	w.custom = role.GetRole().GetId()
	var header metadata.MD
	_, err = admin.UpdateAccessBindings(ctx, deltaOf(w.custom, "serviceAccount", w.accounts[3], folderOf(w.folders[0]), true), grpc.Header(&header))
	if err != nil {
		return err
	}
	r.base.text = header.Get("pemba-consistency-token")[0]
	r.base.rev, err = revisionOf(r.base.text)
	return err
}

func folderOf(id string) *iamv1.Resource {
	return &iamv1.Resource{Kind: "resource-manager.folder", Id: id}
}

func (w *iamWorld) resource(id string) *iamv1.Resource {
	if id == w.cloud {
		return &iamv1.Resource{Kind: "resource-manager.cloud", Id: id}
	}
	return folderOf(id)
}

// deltaOf returns a request that adds or removes one access binding.
func deltaOf(role, kind, subject string, resource *iamv1.Resource, add bool) *iamv1.UpdateAccessBindingsRequest {
	action := iamv1.AccessBindingDelta_ACTION_REMOVE
	if add {
		action = iamv1.AccessBindingDelta_ACTION_ADD
	}
	return &iamv1.UpdateAccessBindingsRequest{
		Resource: resource,
		AccessBindingDeltas: []*iamv1.AccessBindingDelta{{
			Action:        action,
			AccessBinding: &iamv1.AccessBinding{RoleId: role, Subject: &iamv1.Subject{Type: kind, Id: subject}},
		}},
	}
}

// An iamChange is an API request that makes one fact about the IAM's state true or false.
type iamChange struct {
	fact *fact
	send func(ctx context.Context, conn *grpc.ClientConn, value bool, opts ...grpc.CallOption) error
}

// changes fills w.facts with the facts that clients may change, and returns an iamChange for each.
func (w *iamWorld) changes() []iamChange {
	var out []iamChange
	add := func(name string, do func(context.Context, *grpc.ClientConn, bool, ...grpc.CallOption) error) {
		f := &fact{name: name}
		w.facts[name] = f
		out = append(out, iamChange{f, do})
	}

	// bind adds a change for each role that a subject can have on the cloud or on a folder.
	bind := func(kind, subject string) {
		for _, role := range iamRoles {
			for _, resourceID := range append([]string{w.cloud}, w.folders...) {
				add(bindingFact(role, subject, resourceID), func(ctx context.Context, conn *grpc.ClientConn, value bool, opts ...grpc.CallOption) error {
					_, err := iamv1.NewAdminServiceClient(conn).UpdateAccessBindings(ctx, deltaOf(role, kind, subject, w.resource(resourceID), value), opts...)
					return err
				})
			}
		}
	}

	for _, g := range w.groups {
		bind("group", g)
		for _, a := range w.accounts[:3] {
			add(memberFact(a, g), func(ctx context.Context, conn *grpc.ClientConn, value bool, opts ...grpc.CallOption) error {
				action := ompb.MemberDelta_REMOVE
				if value {
					action = ompb.MemberDelta_ADD
				}
				_, err := ompb.NewGroupServiceClient(conn).UpdateMembers(ctx, &ompb.UpdateGroupMembersRequest{
					GroupId:      g,
					MemberDeltas: []*ompb.MemberDelta{{Action: action, SubjectId: a}},
				}, opts...)
				return err
			})
		}
	}
	bind("serviceAccount", w.accounts[0])

	add(customFact, func(ctx context.Context, conn *grpc.ClientConn, value bool, opts ...grpc.CallOption) error {
		_, err := iamv1.NewAdminServiceClient(conn).UpdateRole(ctx, &iamv1.UpdateRoleRequest{
			RoleId:      w.custom,
			UpdateMask:  &fieldmaskpb.FieldMask{Paths: []string{"permissions"}},
			Permissions: []string{customPermission[value]},
		}, opts...)
		return err
	})
	return out
}

// changeFacts makes random changes from the given list until ctx ends. Each change sets its fact to a random
// value. No other client may change the same facts. A failed request is retried on a random node with the
// same idempotency key.
func (r *iamRun) changeFacts(ctx context.Context, c *client, changes []iamChange) {
	known := r.base.rev
	for wait.Sleep(ctx, time.Duration(c.rand.IntN(30))*time.Millisecond) {
		change := changes[c.rand.IntN(len(changes))]
		value := c.rand.IntN(5) < 2
		change.fact.begin(known, value)

		key := rand.Text()
		first := true
		for {
			n := c.anyNode()
			rev, err := r.sendChange(ctx, c, n, change, value, key)
			c.expect(change.fact.name, n, err)
			if err == nil {
				// Work out when the change took effect. Without a retry, that is exactly at rev. With a
				// retry, it could be any revision since the client's previous change.
				after := known
				if first {
					after = rev - 1
				}
				change.fact.end(after, rev)
				known = rev
				break
			}

			first = false
			if !wait.Sleep(ctx, 50*time.Millisecond) {
				return
			}
		}
	}
}

// sendChange sends a change to a node and returns the revision that includes it.
func (r *iamRun) sendChange(ctx context.Context, c *client, n *node, change iamChange, value bool, key string) (uint64, error) {
	ctx, cancel := context.WithTimeout(r.world.asOwner(ctx, "idempotency-key", key), attemptTimeout)
	defer cancel()
	var header metadata.MD
	if err := change.send(ctx, r.cluster.conns[n.index], value, grpc.Header(&header)); err != nil {
		return 0, err
	}
	if len(header.Get("pemba-consistency-token")) != 1 {
		return 0, fmt.Errorf("%s: no consistency token in %v", change.fact.name, header)
	}
	text := header.Get("pemba-consistency-token")[0]
	rev, err := revisionOf(text)
	if err != nil {
		return 0, err
	}
	r.tokens.add(c.rand, token{text, rev})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.acks = append(r.acks, ack{time: r.history.now(), rev: rev})
	return rev, nil
}

// checkAccess sends random Authorize requests to random nodes, at all consistency levels, and records the
// results until ctx ends.
func (r *iamRun) checkAccess(ctx context.Context, c *client) {
	w := &r.world
	for wait.Sleep(ctx, time.Millisecond) {
		// Usually check a predefined role for one of the first three accounts. Sometimes check a permission
		// of the custom role instead, which only the last account has.
		check := iamResult{account: w.accounts[c.rand.IntN(3)], name: iamRoles[c.rand.IntN(2)], folder: w.folders[c.rand.IntN(2)]}
		if c.rand.IntN(4) == 0 {
			check.account = w.accounts[3]
			check.name = customPermission[c.rand.IntN(2) == 0]
			check.folder = w.folders[0]
		}

		n := c.anyNode()
		var sentToken token
		check.level, sentToken = c.randomLevel()
		check.node = n.name()
		check.tokenRev = sentToken.rev
		check.call = r.history.now()

		// Sometimes send the token of another client's change instead.
		if c.rand.IntN(4) == 0 {
			if t, ok := r.tokens.pick(c.rand); ok {
				sentToken = t
				check.level = atLeast
				check.tokenRev = t.rev
			}
		}

		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		reply, err := iamv1.NewAccessServiceClient(r.cluster.conns[n.index]).Authorize(attempt, &iamv1.AuthorizeRequest{
			Identity:     &iamv1.AuthorizeRequest_Subject{Subject: &iamv1.Subject{Type: "serviceAccount", Id: check.account}},
			Permission:   check.name,
			ResourcePath: []*iamv1.Resource{folderOf(check.folder)},
			Consistency:  consistency(check.level, sentToken.text),
		})
		cancel()
		c.expect("authorize", n, err)
		if err != nil {
			continue
		}

		var ok bool
		check.rev, ok = c.noteToken(reply.GetConsistencyToken())
		if !ok {
			return
		}
		check.allowed = reply.GetDecision() == pb.Decision_DECISION_ALLOWED

		r.mu.Lock()
		r.results = append(r.results, check)
		r.mu.Unlock()
	}
}

// maxIAMStaleness is the maximum age of the data behind a result at consistency "any". It is the server's
// limit of ten seconds plus half a second for scheduling delays.
const maxIAMStaleness = timestamp(10*time.Second + 500*time.Millisecond)

// check records a violation for each result that disagrees with the oracle or is staler than its consistency
// level permits. It returns how many requests were correctly allowed, how many were correctly denied, and how
// many the oracle could not decide.
func (r *iamRun) check() (allowed, denied, unsure int) {
	slices.SortFunc(r.acks, func(a, b ack) int { return int(a.time - b.time) })
	// Turn the revisions into a running maximum, so that each entry holds the newest revision acknowledged so
	// far.
	for i := 1; i < len(r.acks); i++ {
		r.acks[i].rev = max(r.acks[i].rev, r.acks[i-1].rev)
	}
	for _, a := range r.results {
		want := r.world.hasRole(a.account, a.name, a.folder, a.rev)
		// The last account has only the custom role, which it received at the base revision.
		if a.account == r.world.accounts[3] && a.rev >= r.base.rev {
			want = r.world.permits(a.name, a.rev)
		}
		switch {
		case want == maybe:
			unsure++
		case (want == yes) != a.allowed:
			r.history.violation("%s of %s on %s at revision %d (%s, %v): allowed %v", a.name, a.account, a.folder, a.rev, a.node, a.level, a.allowed)
		case a.allowed:
			allowed++
		default:
			denied++
		}
		if why := r.tooOld(a); why != "" {
			r.history.violation("%s of %s on %s answered by %s: %s", a.name, a.account, a.folder, a.node, why)
		}
	}
	return allowed, denied, unsure
}

// tooOld describes how a result violates its requested consistency level. It returns "" if there is no
// violation.
func (r *iamRun) tooOld(result iamResult) string {
	newestAckedBy := func(at timestamp) uint64 {
		i, _ := slices.BinarySearchFunc(r.acks, at, func(x ack, at timestamp) int { return int(x.time - at) })
		if i == 0 {
			return 0
		}
		return r.acks[i-1].rev
	}
	switch {
	case result.level == exactly && result.rev != result.tokenRev:
		return fmt.Sprintf("revision %d, asked at %d", result.rev, result.tokenRev)
	case result.level == atLeast && result.rev < result.tokenRev:
		return fmt.Sprintf("revision %d, asked at least at %d", result.rev, result.tokenRev)
	case result.level == latest && result.rev < newestAckedBy(result.call):
		return fmt.Sprintf("revision %d at latest, after %d was acknowledged", result.rev, newestAckedBy(result.call))
	case result.level == anyLevel && result.rev < newestAckedBy(result.call-maxIAMStaleness):
		return fmt.Sprintf("revision %d at any, more than %v after %d was acknowledged",
			result.rev, time.Duration(maxIAMStaleness), newestAckedBy(result.call-maxIAMStaleness))
	}
	return ""
}
