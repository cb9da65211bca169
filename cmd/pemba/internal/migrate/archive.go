package migrate

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/tenantname"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/store/backup"
	"github.com/pemba-authz/pemba/tuple"
)

// FromArchive restores one tenant from a backup archive under a new name. It loads the whole tenant into
// memory. If an earlier call with the same archive was interrupted, FromArchive resumes that restore. It does
// not verify the copy, so it sets only the Tenant, Token and Tuples fields of the Result.
func FromArchive(ctx context.Context, c *client.Client, archive *backup.Archive, oldName, newName string, counter Counter) (Result, error) {
	if err := requireTenant(&archive.Manifest, oldName); err != nil {
		return Result{}, err
	}
	data, err := loadTenant(ctx, archive, oldName)
	if err != nil {
		return Result{}, err
	}
	view, err := data.View(oldName, 0)
	if err != nil {
		return Result{}, err
	}

	schemaText, _, _ := view.Record(store.SchemaRecord)
	stored, err := authz.ConstraintsAt(view)
	if err != nil {
		return Result{}, err
	}
	constraints := &pb.Constraints{SingleRelations: stored.Single, AcyclicRelations: stored.Acyclic, Invariants: stored.Never}

	r := restore{
		client:  c,
		counter: counter,
		request: &internalpb.BeginRestoreRequest{
			Tenant:            newName,
			Source:            archiveID(&archive.Manifest, oldName),
			Schema:            string(schemaText),
			ConsistencyTokens: authz.NewestTokens(data, view),
		},
	}
	if st, ok := authz.OpenFGAStoreAt(view); ok {
		r.request.Store = &internalpb.Store{Name: st.Name, CreateTime: timestamppb.New(st.Created)}
	} else {
		r.request.Constraints = constraints
	}

	syncs, err := authz.SyncsAt(view, time.Now().UnixNano())
	if err != nil {
		return Result{}, err
	}
	for _, s := range syncs {
		r.request.Syncs = append(r.request.Syncs, restoredSync(s))
	}

	if err := r.begin(ctx); err != nil {
		return Result{}, err
	}
	result, err := r.copyView(ctx, view, constraints)
	if err != nil {
		return Result{}, &IncompleteError{newName, err}
	}
	return result, nil
}

// restoredSync converts a sync from an archive to its form in a restore request.
func restoredSync(s authz.Sync) *internalpb.RestoredSync {
	restored := &internalpb.RestoredSync{
		Name:           s.Name,
		Shapes:         s.Shapes,
		Source:         s.Source,
		Released:       s.IsReleased,
		Age:            durationpb.New(s.Health.Age),
		ReleasedShapes: s.ReleasedShapes,
		MaxAge:         durationpb.New(s.MaxAge),
	}
	for shape, q := range s.Queries {
		restored.Queries = append(restored.Queries, &internalpb.RestoredSync_Query{
			Shape:         shape,
			HasRelation:   q.HasRelation,
			HasCaveat:     q.HasCaveat,
			HasExpiration: q.HasExpiration,
		})
	}
	return restored
}

// requireTenant checks that the archive contains the named tenant, and that the tenant can be restored
// individually.
func requireTenant(m *backup.Manifest, name string) error {
	isReserved := func(name string) bool { return tenantname.Name(name).IsReserved() }
	if isReserved(name) {
		return fmt.Errorf("tenant %q is reserved and can be restored only with the whole cluster", name)
	}
	if _, ok := m.Tuples[name]; ok {
		return nil
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(m.Tuples)), isReserved)
	if len(names) > maxExamples {
		names = append(names[:maxExamples], "...")
	}
	return fmt.Errorf("the archive has no tenant %q; it has %s", name, strings.Join(names, ", "))
}

// loadTenant loads one tenant of an archive into a new store.
func loadTenant(ctx context.Context, a *backup.Archive, name string) (*store.Store, error) {
	snapshot, err := a.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	defer snapshot.Close()
	s := store.New(store.Options{})
	return s, s.RestoreTenant(snapshot, name)
}

// archiveID returns an ID for the data of one tenant in an archive. It ensures that an interrupted restore
// can be resumed only with the same data.
func archiveID(m *backup.Manifest, tenant string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %d %s", m.Cluster, m.Incarnation, m.Revision, tenant))
	return fmt.Sprintf("%x", sum[:16])
}

// copyView copies the view's OpenFGA models and tuples to the new tenant, and finishes the restore. The given
// constraints are attached to the newest model.
func (r restore) copyView(ctx context.Context, view store.View, constraints *pb.Constraints) (Result, error) {
	result := Result{Tenant: r.request.GetTenant()}
	var models []*internalpb.StoreModel
	for m, assertions := range authz.ModelsAt(view) {
		model := &internalpb.StoreModel{Id: m.ID, OpenfgaModel: m.Original, Schema: m.Schema, Assertions: assertions}
		if m.ID == authz.NewestModelAt(view) {
			model.Constraints = constraints
		}
		models = append(models, model)
	}
	for _, n := range view.Shapes() {
		result.Tuples += int(n)
	}
	token, err := r.fill(ctx, models, view.Tuples(tuple.Filter{}), result.Tuples)
	result.Token = token
	return result, err
}
