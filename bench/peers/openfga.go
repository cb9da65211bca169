package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// openFGA is the backend for a server that implements openfga.v1. Each call of install creates a store.
type openFGA struct {
	conns        []*grpc.ClientConn
	level        fga.ConsistencyPreference
	store, model string // empty until a population is installed
}

func openOpenFGA(addr, token string, connections int, c consistency) (*openFGA, error) {
	conns, err := dial(addr, token, connections)
	o := &openFGA{conns: conns, level: fga.ConsistencyPreference_MINIMIZE_LATENCY}
	if c == full {
		o.level = fga.ConsistencyPreference_HIGHER_CONSISTENCY
	}
	return o, err
}

func (o *openFGA) install(ctx context.Context, p *bench.Population) (time.Duration, error) {
	if err := o.remove(ctx); err != nil {
		return 0, err
	}
	source, err := p.Schema()
	if err != nil {
		return 0, err
	}
	if err := o.create(ctx, source); err != nil {
		return 0, err
	}
	start := time.Now()
	if err := o.load(ctx, p); err != nil {
		return 0, fmt.Errorf("write the tuples: %w", err)
	}
	return time.Since(start), nil
}

// create creates a store with the model of a schema, and makes o use it.
func (o *openFGA) create(ctx context.Context, source string) error {
	parsed, err := schema.Parse(source)
	if err != nil {
		return err
	}
	types, err := modelOf(parsed)
	if err != nil {
		return fmt.Errorf("translate the schema: %w", err)
	}
	client := fga.NewOpenFGAServiceClient(o.conns[0])
	store, err := client.CreateStore(ctx, &fga.CreateStoreRequest{Name: "bench-" + strconv.FormatInt(time.Now().UnixNano(), 36)})
	if err != nil {
		return fmt.Errorf("create a store: %w", err)
	}
	o.store = store.GetId()
	model, err := client.WriteAuthorizationModel(ctx, &fga.WriteAuthorizationModelRequest{
		StoreId:         o.store,
		SchemaVersion:   "1.1",
		TypeDefinitions: types,
	})
	if err != nil {
		return fmt.Errorf("write the model: %w", err)
	}
	o.model = model.GetAuthorizationModelId()
	return nil
}

// OpenFGA has no bulk import and by default accepts 100 tuples per write, so concurrent writes are
// the fastest way to load it.
const (
	fgaBatch   = 100
	fgaWriters = 16
)

func (o *openFGA) load(ctx context.Context, p *bench.Population) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	work := make(chan []tuple.Tuple)
	var wg sync.WaitGroup
	for i := range fgaWriters {
		client := o.client(o.conns[i%len(o.conns)])
		wg.Go(func() {
			for batch := range work {
				if err := client.Write(batch, nil)(ctx); err != nil {
					cancel(err)
				}
			}
		})
	}
	for batch := range batches(p.Tuples(), fgaBatch) {
		if ctx.Err() != nil {
			break
		}
		work <- slices.Clone(batch)
	}
	close(work)
	wg.Wait()
	return context.Cause(ctx)
}

func (o *openFGA) remove(ctx context.Context) error {
	if o.store == "" {
		return nil
	}
	_, err := fga.NewOpenFGAServiceClient(o.conns[0]).DeleteStore(ctx, &fga.DeleteStoreRequest{StoreId: o.store})
	if err != nil {
		return fmt.Errorf("delete store %s: %w", o.store, err)
	}
	o.store, o.model = "", ""
	return nil
}

func (o *openFGA) close() { closeAll(o.conns) }

func (o *openFGA) client(conn *grpc.ClientConn) *fgaClient {
	return &fgaClient{o, fga.NewOpenFGAServiceClient(conn)}
}

func (o *openFGA) clients() []bench.Client {
	var all []bench.Client
	for _, conn := range o.conns {
		all = append(all, o.client(conn))
	}
	return all
}
