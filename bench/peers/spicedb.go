package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// spiceDB is the backend for a server that implements authzed.api.v1. Such a server has no tenants, so
// installing a population replaces its only schema and all its tuples.
type spiceDB struct {
	conns      []*grpc.ClientConn
	level      consistency
	replace    bool // whether --replace allows deleting existing data
	ownsSchema bool // whether this program wrote the current schema
	lastWrite  *v1.ZedToken
	types      []string // the object types to delete during cleanup
}

func openSpiceDB(addr, token string, connections int, c consistency, replace bool) (*spiceDB, error) {
	conns, err := dial(addr, token, connections)
	return &spiceDB{conns: conns, level: c, replace: replace}, err
}

var errHasSchema = errors.New("the server has a schema already; --replace lets this program delete it and all tuples of its types")

func (s *spiceDB) install(ctx context.Context, p *bench.Population) (time.Duration, error) {
	source, err := p.Schema()
	if err != nil {
		return 0, err
	}
	if err := s.clear(ctx); err != nil {
		return 0, err
	}
	parsed, err := schema.Parse(source)
	if err != nil {
		return 0, err
	}
	if _, err := v1.NewSchemaServiceClient(s.conns[0]).WriteSchema(ctx, &v1.WriteSchemaRequest{Schema: source}); err != nil {
		return 0, fmt.Errorf("write the schema: %w", err)
	}
	s.ownsSchema = true
	s.types = storedTypes(parsed)
	start := time.Now()
	if err := s.load(ctx, p); err != nil {
		return 0, fmt.Errorf("import the tuples: %w", err)
	}
	took := time.Since(start)
	return took, s.refresh(ctx, p)
}

// clear deletes all tuples of the types in the server's schema.
func (s *spiceDB) clear(ctx context.Context) error {
	known, err := v1.NewSchemaServiceClient(s.conns[0]).ReadSchema(ctx, &v1.ReadSchemaRequest{})
	switch {
	case status.Code(err) == codes.NotFound:
		return nil
	case err != nil:
		return fmt.Errorf("read the schema: %w", err)
	case known.GetSchemaText() == "":
		return nil
	case !s.replace && !s.ownsSchema:
		return errHasSchema
	}
	parsed, err := schema.Parse(known.GetSchemaText())
	if err != nil {
		return fmt.Errorf("read the server's schema: %w", err)
	}
	s.types = storedTypes(parsed)
	return s.remove(ctx)
}

// storedTypes returns the types that can have tuples.
func storedTypes(s *schema.Schema) (types []string) {
	for _, d := range s.Definitions {
		if slices.ContainsFunc(d.Relations, func(r *schema.Relation) bool { return !r.IsPermission() }) {
			types = append(types, d.Name)
		}
	}
	return types
}

// remove deletes the tuples in batches. It leaves the schema in place, because servers may reject an empty
// schema.
func (s *spiceDB) remove(ctx context.Context) error {
	client := v1.NewPermissionsServiceClient(s.conns[0])
	for _, typ := range s.types {
		for more := true; more; {
			response, err := client.DeleteRelationships(ctx, &v1.DeleteRelationshipsRequest{
				RelationshipFilter:            &v1.RelationshipFilter{ResourceType: typ},
				OptionalLimit:                 1000,
				OptionalAllowPartialDeletions: true,
			})
			if err != nil {
				return fmt.Errorf("delete the tuples of %s: %w", typ, err)
			}
			more = response.GetDeletionProgress() == v1.DeleteRelationshipsResponse_DELETION_PROGRESS_PARTIAL
		}
	}
	s.types = nil
	return nil
}

// refresh makes a write to obtain a consistency token that is newer than the import. Without such a token, a
// server may serve older data for several seconds.
func (s *spiceDB) refresh(ctx context.Context, p *bench.Population) error {
	scratch := []tuple.Tuple{p.Scratch("bench-fresh", "bench-fresh")}
	client := v1.NewPermissionsServiceClient(s.conns[0])
	for _, updates := range [][]*v1.RelationshipUpdate{spiceUpdates(scratch, nil), spiceUpdates(nil, scratch)} {
		response, err := client.WriteRelationships(ctx, &v1.WriteRelationshipsRequest{Updates: updates})
		if err != nil {
			return fmt.Errorf("write a tuple: %w", err)
		}
		s.lastWrite = response.GetWrittenAt()
	}
	return nil
}

func (s *spiceDB) close() { closeAll(s.conns) }

func (s *spiceDB) clients() []bench.Client {
	var all []bench.Client
	for _, conn := range s.conns {
		all = append(all, &spiceClient{s, v1.NewPermissionsServiceClient(conn), s.consistency()})
	}
	return all
}

// consistency returns the consistency requirement to send with every query. Unless full consistency was
// requested, the server may choose any revision that includes the import.
func (s *spiceDB) consistency() *v1.Consistency {
	if s.level == full {
		return &v1.Consistency{Requirement: &v1.Consistency_FullyConsistent{FullyConsistent: true}}
	}
	return &v1.Consistency{Requirement: &v1.Consistency_AtLeastAsFresh{AtLeastAsFresh: s.lastWrite}}
}
