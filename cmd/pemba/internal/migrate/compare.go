package migrate

import (
	"context"
	"hash/maphash"
	"time"

	"github.com/pemba-authz/pemba/client"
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

// addTuple adds a tuple that only one side has, unless it may just have expired on the other side.
func (c *comparison) addTuple(side string, t tuple.Tuple) {
	if t.Expires == 0 || t.Expires > time.Now().Add(maxClockSkew).UnixNano() {
		c.add("only in " + side + ": " + t.String())
	}
}

// compare compares the tenant's latest view with a snapshot. It keeps a hash of each of the tenant's
// tuples in memory.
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
	// unmatched counts the tenant's tuples by their hash, until the source shows the same tuple.
	unmatched := map[uint64]int32{}
	exported, err := m.export(ctx, client.Latest(), func(t tuple.Tuple) { unmatched[hash(t)]++ })
	if err != nil && reasonOf(err) != client.ReasonNoSchema {
		return nil, err
	}
	if !isSameSchema(ctx, exported.Text, state.schema) {
		c.add("the schema")
	}
	for t, err := range state.tuples {
		if err != nil {
			return nil, err
		}
		c.tuples++
		switch h := hash(t); unmatched[h] {
		case 0:
			c.addTuple("the source", t)
		case 1:
			delete(unmatched, h)
		default:
			unmatched[h]--
		}
	}
	if len(unmatched) == 0 {
		return c, nil
	}
	// A second export of the same view finds the tuples that belong to the remaining hashes.
	_, err = m.export(ctx, client.Exactly(exported.Token), func(t tuple.Tuple) {
		if unmatched[hash(t)] > 0 {
			c.addTuple("pemba", t)
		}
	})
	return c, err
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

// export visits the tuples of the tenant, and returns its schema with the token of the view.
func (m *move) export(ctx context.Context, consistency client.Consistency, visit func(tuple.Tuple)) (client.Schema, error) {
	var exported client.Schema
	for part, err := range m.client.Export(ctx, client.ExportRequest{Tenant: m.result.Tenant, Consistency: consistency}) {
		if err != nil {
			return client.Schema{}, err
		}
		if exported.Token == "" {
			exported = client.Schema{Text: part.Schema, Token: part.Token}
		}
		for _, t := range part.Tuples {
			visit(t)
		}
	}
	return exported, nil
}
