package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/tuple"
)

// fgaGoals lists the performance targets of pemba's OpenFGA adapter. In the functions below,
// c.systems[0] is pemba's native API and c.systems[1] is the adapter.
var fgaGoals = []goal{
	{name: "Check, 64 callers", against: "native", goal: 0.9, floor: 0.65, point: point{Op: bench.Check, Callers: 64}, systems: adapterAndNative},
	{name: "BatchCheck of 50", against: "native", goal: 0.5, floor: 0.2, point: point{Op: bench.Batch, Callers: 16}, batch: 50, systems: adapterAndNative},
	{name: "ListObjects, 1,000 results", against: "native", goal: 0.5, floor: 0.2, point: point{Op: bench.ListObjects, Callers: 16}, systems: fgaLists,
		ownData: true},
	{name: "Check over HTTP", against: "native JSON", goal: 0.8, floor: 0.5, point: point{Op: bench.Check, Callers: 64}, systems: fgaOverHTTP},
	{name: "Check, alternating between two models", against: "one model", goal: 0.95, floor: 0.7, point: point{Op: bench.Check, Callers: 64},
		systems: fgaTwoModels},
	nativeGoal,
	// This goal shows the cost of losing the group index, which skips relations with an expression.
	{name: `nested, "member: [...] or owner"`, against: `"member: [...]"`, point: point{Op: bench.Check, Callers: 64}, workload: bench.Nested,
		systems: fgaGroupOwners},
}

// fgaOverHTTP compares checks through the adapter with native checks, both as JSON over HTTP.
func fgaOverHTTP(_ context.Context, c *comparison) ([]*system, error) {
	s := c.systems[1].backend.(*openFGA)
	return []*system{c.overHTTP(c.systems[1], "/stores/"+s.store+"/check", func(q bench.Question) proto.Message {
		return &fga.CheckRequest{AuthorizationModelId: s.model, TupleKey: fgaKey(q), Consistency: s.level}
	}), c.nativeJSON()}, nil
}

// withModel writes a changed copy of the model, and returns a backend that uses it.
func (s *openFGA) withModel(ctx context.Context, change func([]*fga.TypeDefinition) []*fga.TypeDefinition) (*openFGA, error) {
	client := fga.NewOpenFGAServiceClient(s.conns[0])
	read, err := client.ReadAuthorizationModel(ctx, &fga.ReadAuthorizationModelRequest{StoreId: s.store, Id: s.model})
	if err != nil {
		return nil, err
	}
	types := change(read.GetAuthorizationModel().GetTypeDefinitions())
	written, err := client.WriteAuthorizationModel(ctx, &fga.WriteAuthorizationModelRequest{StoreId: s.store, SchemaVersion: "1.1", TypeDefinitions: types})
	changed := *s
	changed.model = written.GetAuthorizationModelId()
	return &changed, err
}

// fgaTwoModels compares clients that alternate between two models with clients that use only one.
func fgaTwoModels(ctx context.Context, c *comparison) ([]*system, error) {
	older := c.systems[1].backend.(*openFGA)
	newest, err := older.withModel(ctx, func(types []*fga.TypeDefinition) []*fga.TypeDefinition {
		return append(types, &fga.TypeDefinition{Type: "unused"})
	})
	if err != nil {
		return nil, err
	}
	var both []bench.Client
	for _, conn := range older.conns {
		both = append(both, &alternatingClient{Client: newest.client(conn), other: older.client(conn)})
	}
	return []*system{{name: "two models", backend: withClients{replacements: both}}, {name: "one model", backend: newest}}, nil
}

// An alternatingClient sends every second check with another client.
type alternatingClient struct {
	bench.Client
	other  bench.Client
	checks atomic.Uint64
}

func (c *alternatingClient) Check(q bench.Question) func(context.Context) (bool, error) {
	if c.checks.Add(1)%2 == 0 {
		return c.other.Check(q)
	}
	return c.Client.Check(q)
}

// fgaGroupOwners compares the normal model with one in which a group's owners count as members. No
// group has an owner, so the answers stay the same.
func fgaGroupOwners(ctx context.Context, c *comparison) ([]*system, error) {
	owners, err := c.systems[1].backend.(*openFGA).withModel(ctx, func(types []*fga.TypeDefinition) []*fga.TypeDefinition {
		group := types[slices.IndexFunc(types, func(t *fga.TypeDefinition) bool { return t.GetType() == "group" })]
		direct := group.Relations["member"]
		owner := &fga.Userset{Userset: &fga.Userset_ComputedUserset{ComputedUserset: &fga.ObjectRelation{Relation: "owner"}}}
		group.Relations["owner"] = direct
		group.Metadata.Relations["owner"] = &fga.RelationMetadata{DirectlyRelatedUserTypes: []*fga.RelationReference{{Type: "user"}}}
		group.Relations["member"] = &fga.Userset{Userset: &fga.Userset_Union{Union: &fga.Usersets{Child: []*fga.Userset{direct, owner}}}}
		return types
	})
	return []*system{{name: "with owners", backend: owners}, c.systems[1]}, err
}

const listResults = 1000

var listQuestion = bench.Question{Object: tuple.Object{Type: "doc"}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"}}

// fgaLists creates a store in which listQuestion has listResults results. It returns two systems that
// list them, one through the adapter and one through the native API.
func fgaLists(ctx context.Context, c *comparison) ([]*system, error) {
	adapter := *c.systems[1].backend.(*openFGA)
	native := *c.systems[0].backend.(*pembaServer)
	if err := adapter.create(ctx, "definition user {}\ndefinition doc {\n relation viewer: user\n permission view = viewer\n}"); err != nil {
		return nil, err
	}
	native.tenant = adapter.store
	tuples, want := make([]tuple.Tuple, listResults), make([]string, listResults)
	for i := range tuples {
		want[i] = strconv.Itoa(i)
		tuples[i] = tuple.Tuple{Object: tuple.Object{Type: "doc", ID: want[i]}, Relation: "viewer", Subject: listQuestion.Subject}
	}
	slices.Sort(want)
	if err := adapter.client(adapter.conns[0]).Write(tuples, nil)(ctx); err != nil {
		return nil, err
	}
	var unary, streamed []bench.Client
	for i, client := range native.clients() {
		unary = append(unary, fixedListClient{unaryListClient{adapter.client(adapter.conns[i])}})
		streamed = append(streamed, fixedListClient{client})
	}
	systems := []*system{{name: "openfga", backend: withClients{replacements: unary}}, {name: "pemba", backend: withClients{replacements: streamed}}}
	for _, s := range systems {
		if ids, err := sortedList(ctx, s, bench.ListObjects, listQuestion); err != nil || !slices.Equal(ids, want) {
			return nil, errors.Join(err, fmt.Errorf("%s lists %d objects: %s", s.name, len(ids), firstDifference(want, ids)))
		}
	}
	return systems, nil
}

// A fixedListClient ignores the question of every ListObjects call and asks listQuestion instead.
type fixedListClient struct{ bench.Client }

func (c fixedListClient) ListObjects(bench.Question) func(context.Context, func(string)) error {
	return c.Client.ListObjects(listQuestion)
}

// A unaryListClient calls ListObjects instead of StreamedListObjects.
type unaryListClient struct{ *fgaClient }

func (c unaryListClient) ListObjects(q bench.Question) func(context.Context, func(string)) error {
	request := &fga.ListObjectsRequest{
		StoreId: c.store, AuthorizationModelId: c.model, Type: q.Object.Type, Relation: q.Permission, User: q.Subject.String(), Consistency: c.level,
	}
	return func(ctx context.Context, yield func(string)) error {
		answer, err := c.api.ListObjects(ctx, request)
		for _, object := range answer.GetObjects() {
			_, id, _ := strings.Cut(object, ":")
			yield(id)
		}
		return err
	}
}
