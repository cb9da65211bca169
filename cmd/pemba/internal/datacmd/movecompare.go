package datacmd

import (
	"context"
	"hash/maphash"
	"time"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// expirySkew is by how much the clocks of the source, the cluster and this command may differ.
const expirySkew = time.Minute

// comparison is the result of comparing a tenant with its source.
type comparison struct {
	tuples      int      // of the source
	differences int      // tuples that one side lacks or has in another form, and the schema
	examples    []string // the first maxSample
}

func (c *comparison) add(difference string) {
	if c.differences++; c.differences <= maxSample {
		c.examples = append(c.examples, difference)
	}
}

// addTuple adds a tuple that only one side has, unless it may just have expired on the other.
func (c *comparison) addTuple(side string, t tuple.Tuple) {
	if t.Expires == 0 || t.Expires > time.Now().Add(expirySkew).UnixNano() {
		c.add("only in " + side + ": " + t.String())
	}
}

// compare compares the tenant's latest view with a snapshot. It keeps a hash of each tuple in memory.
func (m *move) compare(ctx context.Context, source *moveSnapshot) (*comparison, error) {
	c, unmatched := &comparison{}, map[uint64]int32{}
	if source.copyModels != nil { // assertions have no change log
		omitted, err := source.copyModels(ctx, false)
		if err != nil {
			return nil, err
		}
		for _, model := range omitted {
			c.add(model)
		}
	}
	text, token, err := m.export(ctx, cli.Latest(), func(t tuple.Tuple) { unmatched[maphash.Comparable(hashSeed, t)]++ })
	if err != nil && failover.Reason(err) != apierr.NoSchema {
		return nil, err
	}
	if !isSameSchema(ctx, text, source.begin.GetSchema()) {
		c.add("the schema")
	}
	err = source.tuples(func(t tuple.Tuple) error {
		c.tuples++
		switch hash := maphash.Comparable(hashSeed, t); unmatched[hash] {
		case 0:
			c.addTuple("the source", t)
		case 1:
			delete(unmatched, hash)
		default:
			unmatched[hash]--
		}
		return nil
	})
	if err == nil && len(unmatched) > 0 {
		_, _, err = m.export(ctx, cli.Exactly(token), func(t tuple.Tuple) {
			if unmatched[maphash.Comparable(hashSeed, t)] > 0 {
				c.addTuple("pemba", t)
			}
		})
	}
	return c, err
}

// isSameSchema reports whether two texts differ at most in comments, layout and order. A source may
// generate another text each time.
func isSameSchema(ctx context.Context, a, b string) bool {
	if a == b {
		return true
	}
	var parsed []*schema.Schema
	for _, text := range []string{a, b} {
		s, err := schema.Parse(text)
		if err != nil || schema.ValidateStored(s) != nil {
			return false
		}
		parsed = append(parsed, s)
	}
	changes, err := schema.Diff(ctx.Err, parsed[0], parsed[1])
	return err == nil && len(changes) == 0
}

// export visits the tuples of the tenant, and returns its schema and the token of the view.
func (m *move) export(ctx context.Context, at *pb.Consistency, visit func(tuple.Tuple)) (schemaText, token string, err error) {
	e := &export{env: m.env, consistency: at}
	err = (&cli.Stream[pb.TupleServiceClient, pb.ExportRequest, pb.ExportResponse]{
		Client: pb.NewTupleServiceClient, Method: pb.TupleServiceClient.Export, NextRequest: e.request, Retry: cli.RetryUntilTimeout,
		Handle: func(reply *pb.ExportResponse) error {
			if e.token == "" {
				schemaText = reply.GetSchema()
			}
			e.token, e.cursor = reply.GetToken(), reply.GetCursor()
			for _, t := range reply.GetTuples() {
				visit(cli.TupleFrom(t))
			}
			return nil
		},
	}).Run(ctx, m.servers)
	return schemaText, e.token, err
}
