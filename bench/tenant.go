package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// These errors say why a Tenant cannot be used.
var (
	// ErrNotLoaded means that the tenant does not exist or has no schema.
	ErrNotLoaded = errors.New("it has no generated data")
	// ErrOtherPlan means that the tenant holds the population of another Plan.
	ErrOtherPlan = errors.New("it was generated with other settings")
	// ErrOtherData means that the tenant's schema or one of its tuples was not written by the benchmark.
	ErrOtherData = errors.New("it has data that the benchmark did not generate")
)

// A Tenant holds one generated population on a server that may also hold live data. The benchmark recognizes
// its own tenants by a comment at the top of the schema, which names the tenant and the Plan. Comparing the
// rest of the schema would not be safe, because an application may use the same schema.
type Tenant struct {
	Conn       grpc.ClientConnInterface
	Name       string
	Population *Population
}

// Load creates the tenant if it does not exist, and writes the population. It is safe to retry. If the tenant
// holds anything else, Load changes nothing and returns ErrOtherPlan or ErrOtherData.
func (t Tenant) Load(ctx context.Context) (Installed, error) {
	err := t.RequireWritable(ctx)
	if errors.Is(err, ErrNotLoaded) {
		err = t.claim(ctx)
	}
	if err != nil {
		return Installed{}, err
	}
	return t.Population.importTuples(ctx, t.Conn, t.Name)
}

// RequireLoaded returns nil if Load has claimed the tenant for this population. Otherwise it returns
// ErrNotLoaded, ErrOtherPlan, ErrOtherData or the error of the request.
func (t Tenant) RequireLoaded(ctx context.Context) error {
	want, err := t.schema()
	if err != nil {
		return err
	}
	stored, err := pb.NewSchemaServiceClient(t.Conn).ReadSchema(ctx, &pb.ReadSchemaRequest{Tenant: t.Name, Consistency: latest()})
	if reason := failover.Reason(err); reason == apierr.TenantNotFound || reason == apierr.SchemaNotFound {
		return ErrNotLoaded
	}
	if err != nil {
		return fmt.Errorf("read the schema: %w", err)
	}
	if stored.GetSchema() == want {
		return nil
	}
	firstLine, _, _ := strings.Cut(stored.GetSchema(), "\n")
	plan, isMarked := strings.CutPrefix(firstLine, t.mark())
	if isMarked && !strings.HasPrefix(want, firstLine+"\n") {
		return fmt.Errorf("%w: %s", ErrOtherPlan, plan)
	}
	return ErrOtherData
}

// RequireWritable is like RequireLoaded, but also scans all tuples. It returns ErrOtherData if it finds a
// tuple that the benchmark did not write. An incomplete import and leftover test writes are not errors. The
// scan needs 8 bytes of memory per tuple in the population.
func (t Tenant) RequireWritable(ctx context.Context) error {
	if err := t.RequireLoaded(ctx); err != nil {
		return err
	}

	seed := maphash.MakeSeed()
	generated := make([]uint64, 0, t.Population.Size())
	for generatedTuple := range t.Population.Tuples() {
		generated = append(generated, maphash.Comparable(seed, generatedTuple.Key()))
	}
	slices.Sort(generated)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewTupleServiceClient(t.Conn).Export(ctx, &pb.ExportRequest{Tenant: t.Name, Consistency: latest()})
	if err != nil {
		return fmt.Errorf("read the tuples: %w", err)
	}

	var otherData error
	err = receiveWhile(stream, func(m *pb.ExportResponse) bool {
		for _, stored := range m.GetTuples() {
			key := tuplepb.From(stored).Key()
			_, isGenerated := slices.BinarySearch(generated, maphash.Comparable(seed, key))
			if !isGenerated && !t.isScratch(key) {
				otherData = fmt.Errorf("%w, such as %s", ErrOtherData, key)
				return false
			}
		}
		return true
	})
	if err != nil {
		return fmt.Errorf("read the tuples: %w", err)
	}
	return otherData
}

// isScratch reports whether k is the key of a test write.
func (t Tenant) isScratch(k tuple.Key) bool {
	hasPrefixes := strings.HasPrefix(k.Object.ID, scratchPrefix) && strings.HasPrefix(k.Subject.ID, scratchPrefix)
	return hasPrefixes && k == t.Population.Scratch(k.Object.ID, k.Subject.ID).Key()
}

// claim writes the schema to a tenant that has none, and creates the tenant first if necessary.
func (t Tenant) claim(ctx context.Context) error {
	source, err := t.schema()
	if err != nil {
		return err
	}
	schemas := pb.NewSchemaServiceClient(t.Conn)
	// Get a consistency token from DiffSchema. ReadSchema returns none if the tenant has no schema.
	request := &pb.DiffSchemaRequest{Tenant: t.Name, Schema: source, Consistency: latest()}
	diff, err := schemas.DiffSchema(ctx, request)
	token := diff.GetConsistencyToken()
	if failover.Reason(err) == apierr.TenantNotFound {
		var created *pb.CreateTenantResponse
		created, err = pb.NewTenantServiceClient(t.Conn).CreateTenant(ctx, &pb.CreateTenantRequest{Name: t.Name})
		token = created.GetConsistencyToken()
	}
	if err != nil {
		return fmt.Errorf("create the tenant: %w", err)
	}
	// Do not overwrite a schema that another client writes concurrently. This read catches writes before the
	// token, and IfUnchangedSince catches writes after it.
	if err := t.RequireLoaded(ctx); !errors.Is(err, ErrNotLoaded) {
		return err
	}
	if _, err := schemas.WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: t.Name, Schema: source, IfUnchangedSince: token}); err != nil {
		return fmt.Errorf("write the schema: %w", err)
	}
	return nil
}

// mark returns the start of the comment that marks the tenant's schema as generated. It includes the tenant's
// name, so that copying the schema to another tenant does not mark that tenant too.
func (t Tenant) mark() string { return "// pemba bench generated the tenant " + t.Name + " from " }

// schema returns the population's schema, prefixed with the comment that marks the tenant as generated.
func (t Tenant) schema() (string, error) {
	plan, err := json.Marshal(t.Population.Plan())
	if err != nil {
		return "", err
	}
	source, err := t.Population.Schema()
	if err != nil {
		return "", err
	}
	return t.mark() + string(plan) + "\n\n" + source, nil
}

func latest() *pb.Consistency {
	return &pb.Consistency{Mode: &pb.Consistency_Latest{Latest: &pb.Consistency_LatestMode{}}}
}
