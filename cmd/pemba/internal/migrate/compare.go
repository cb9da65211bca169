package migrate

import (
	"context"
	"hash/maphash"
	"time"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxClockSkew is how much the clocks of the source, the cluster and this process may differ.
	maxClockSkew = time.Minute

	// maxExamples limits lists that are meant for people.
	maxExamples = 10
)

var hashSeed = maphash.MakeSeed()

func hash[T comparable](value T) uint64 { return maphash.Comparable(hashSeed, value) }

// A comparison is the result of comparing a tenant with its source. Result describes its fields.
type comparison struct {
	tuples      int
	differences int
	examples    []string
}

func (c *comparison) add(difference string) {
	c.differences++
	if c.differences <= maxExamples {
		c.examples = append(c.examples, difference)
	}
}

// addTuple adds a tuple that only one side has, unless it is nil or may just have expired on the other side.
func (c *comparison) addTuple(side string, t *tuple.Tuple) {
	if t != nil && (t.Expires == 0 || t.Expires > time.Now().Add(maxClockSkew).UnixNano()) {
		c.add("only in " + side + ": " + t.String())
	}
}

// compare compares the tenant's latest view with a snapshot.
func (m *move) compare(ctx context.Context, state *snapshot) (*comparison, error) {
	c := &comparison{}
	// The assertions of a store have no change log, so they are copied once more.
	if state.store != nil {
		refused, err := state.copyModels(ctx, false)
		if err != nil {
			return nil, err
		}
		for _, description := range refused {
			c.add(description)
		}
	}
	source := func(yield func(tuple.Tuple, error) bool) {
		for t, err := range state.tuples {
			c.tuples++
			if !yield(t, err) {
				return
			}
		}
	}
	tenant := &export{client: m.client, tenant: m.result.Tenant}
	differences, err := diff(source, tenant.tuples(ctx))
	if err != nil {
		return nil, err
	}
	if !isSameSchema(ctx, tenant.schema.Text, state.schema) {
		c.add("the schema")
	}
	for _, d := range differences {
		c.addTuple("the source", d.Old)
		c.addTuple("pemba", d.New)
	}
	return c, nil
}

// isSameSchema reports whether two schemas differ at most in comments, layout and order. A source may
// generate a different text each time it is asked.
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
