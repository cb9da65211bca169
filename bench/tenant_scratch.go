package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// scratchPrefix is the prefix of all object and subject IDs in test writes.
const scratchPrefix = "bench-"

// newPrefix returns a unique ID prefix. It ends in a separator, as a deletion by prefix requires.
func newPrefix() string { return scratchPrefix + strings.ToLower(rand.Text()[:12]) + "/" }

// A Scratch is the set of tuples that a benchmark writes to one tenant. All their object and subject IDs begin
// with a unique prefix, so they change nobody's access. All runs of a benchmark share one Scratch, because a
// cleanup between two rounds would be a pause in which stalls go unmeasured. Call CleanUp after the last run.
type Scratch struct {
	tenant, prefix string
	shape          tuple.Shape
	// writers has one element for each caller.
	writers []*scratchWriter
}

// A scratchWriter is the part of a Scratch that one caller writes.
type scratchWriter struct {
	prefix string
	// touched and deleted count the successful requests that wrote and deleted a batch of tuples.
	touched, deleted int
	// unknown is the caller's last request if it may still create tuples, and otherwise nil.
	unknown *client.WriteRequest
}

// NewScratch returns a Scratch for a tenant that holds p.
func (p *Population) NewScratch(tenant string) *Scratch {
	return &Scratch{tenant: tenant, prefix: newPrefix(), shape: p.Scratch("", "").Shape()}
}

// NewScratch returns a Scratch for a relation of a user's own tenant. It writes nothing. It returns an error if
// a sync manages the relation, or if the relation accepts no plain subject.
func NewScratch(ctx context.Context, conn grpc.ClientConnInterface, tenant, typ, relation string) (*Scratch, error) {
	described, err := pb.NewSchemaServiceClient(conn).DescribeSchema(ctx, &pb.DescribeSchemaRequest{Tenant: tenant, Consistency: latest()})
	if err != nil {
		return nil, err
	}
	subjectType, err := plainSubjectType(described, typ, relation)
	if err != nil {
		return nil, err
	}
	syncs, err := pb.NewSyncServiceClient(conn).ListSyncs(ctx, &pb.ListSyncsRequest{Tenant: tenant})
	if err != nil {
		return nil, err
	}
	isOfRelation := func(shape string) bool { return strings.HasPrefix(shape, typ+"#"+relation+"@") }
	for _, s := range syncs.GetSyncs() {
		if !s.GetReleased() && slices.ContainsFunc(s.GetShapes(), isOfRelation) {
			return nil, fmt.Errorf("the sync %q manages this relation; choose one that no sync manages", s.GetName())
		}
	}
	return &Scratch{tenant: tenant, prefix: newPrefix(), shape: tuple.Shape{Type: typ, Relation: relation, SubjectType: subjectType}}, nil
}

// plainSubjectType returns the first type whose objects typ#relation accepts without a caveat or an expiration.
func plainSubjectType(schema *pb.DescribeSchemaResponse, typ, relation string) (string, error) {
	for _, t := range schema.GetTypes() {
		for _, r := range t.GetRelations() {
			if t.GetName() != typ || r.GetName() != relation {
				continue
			}
			if r.GetPermission() {
				return "", errors.New("this is a permission, which has no tuples; choose a relation")
			}
			for _, kind := range r.GetSubjectKinds() {
				if kind.GetRelation() == "" && !kind.GetWildcard() && kind.GetCaveat() == "" && !kind.GetRequiresExpiration() {
					return kind.GetType(), nil
				}
			}
			return "", fmt.Errorf("this relation accepts only %s; choose one that accepts a plain subject without a caveat or an expiration",
				strings.Join(r.GetAllowedSubjects(), " | "))
		}
	}
	return "", errors.New(`the schema has no such relation; "pemba schema read" prints the schema`)
}

// writer returns the part of s that the given caller writes. It must not be called during a run.
func (s *Scratch) writer(caller int) *scratchWriter {
	for len(s.writers) <= caller {
		s.writers = append(s.writers, &scratchWriter{prefix: s.prefix + strconv.Itoa(len(s.writers))})
	}
	return s.writers[caller]
}

// tuple returns the n-th tuple of w.
func (s *Scratch) tuple(w *scratchWriter, n int) tuple.Tuple {
	return tuple.Tuple{
		Object:   tuple.Object{Type: s.shape.Type, ID: w.prefix + "-i" + strconv.Itoa(n)},
		Relation: s.shape.Relation,
		Subject:  tuple.Subject{Type: s.shape.SubjectType, ID: w.prefix + "-u" + strconv.Itoa(n%100)},
	}
}

// Filter returns a filter that matches the tuples of s and no others.
func (s *Scratch) Filter() tuple.Filter {
	return tuple.Filter{Type: s.shape.Type, Relation: s.shape.Relation, IDPrefix: s.prefix}
}

// CleanUp deletes the tuples of s. It gives up if the servers make no progress for timeout. After an error,
// tuples may remain.
func (s *Scratch) CleanUp(ctx context.Context, c *client.Client, timeout time.Duration) error {
	if !slices.ContainsFunc(s.writers, func(w *scratchWriter) bool { return w.touched > 0 || w.unknown != nil }) {
		return nil
	}
	if err := s.settle(ctx, c, timeout); err != nil {
		return err
	}
	request := client.DeleteMatchingRequest{Tenant: s.tenant, Filter: s.Filter(), IdleTimeout: timeout}
	_, err := c.DeleteMatching(ctx, request)
	if client.ReasonOf(err) == client.ReasonUnknownOutcome {
		// The client does not retry a deletion whose node has stopped, but this one is safe to repeat.
		_, err = c.DeleteMatching(ctx, request)
	}
	return err
}

// settle retries the writes that an interrupted run left in flight, which could otherwise commit after the
// deletion. The server executes each request ID only once, so the original has no effect after its retry.
func (s *Scratch) settle(ctx context.Context, c *client.Client, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	errs := make([]error, len(s.writers))
	var wg sync.WaitGroup
	for i, w := range s.writers {
		if w.unknown == nil {
			continue
		}
		wg.Go(func() {
			if _, err := c.Write(ctx, *w.unknown); failover.IsTemporary(err) {
				errs[i] = err
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}
