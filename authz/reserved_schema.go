package authz

import (
	"context"
	"crypto/sha256"
	"errors"
	"math"
	"sync/atomic"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// A generatedSchema is the compiled schema of a reserved tenant, with the SHA-256 of its text.
type generatedSchema struct {
	digest [sha256.Size]byte
	graph  *graph.Graph
}

// lastGenerated caches the generated schema that this process compiled most recently. Such a schema is slow
// to compile, and the same text usually recurs after a restore, or when several nodes run in one process, as
// they do in tests.
var lastGenerated atomic.Pointer[generatedSchema]

// compile generates and compiles the schema at v, and also returns the length of its text.
func (rt *ReservedTenant) compile(v store.View, pause schema.Pauser) (*graph.Graph, int, error) {
	s := rt.tenant.service
	text, err := rt.generateSchema(ReservedView{Evaluator{service: s, recording: recordNothing, view: v, Token: rt.tenant.log.token(v), Time: s.now()}})
	if err != nil {
		return nil, 0, err
	}
	g, err := compileGenerated(pause, text, v.Symbols().NewHandle())
	return g, len(text), err
}

// compileGenerated compiles the schema of a reserved tenant. If the previous call had the same
// text, compileGenerated reuses its work.
func compileGenerated(pause schema.Pauser, text string, syms *store.Symbols) (*graph.Graph, error) {
	digest := sha256.Sum256([]byte(text))
	if last := lastGenerated.Load(); last != nil && last.digest == digest {
		return last.graph.Recompile(syms)
	}
	// Compile without reserving memory. All organizations depend on this schema, so it must never wait, and
	// its generator already limits its size.
	g, err := compile(pause, func(int64) error { return nil }, text, maxReservedSchema, syms, pause.ValidateStored)
	if err != nil {
		return nil, err
	}
	lastGenerated.Store(&generatedSchema{digest, g})
	return g, nil
}

// CheckSchema returns an error if text is not a valid schema for the tenant. Call it before any write that
// could produce an invalid schema, which would make the tenant unreadable. It compiles the text, which takes
// half a second for a large schema.
func (rt *ReservedTenant) CheckSchema(ctx context.Context, text string) error {
	// Apply no memory limit, because the generator already limits the size of the schema.
	compiled, err := rt.tenant.service.compiler.compileCandidateWithin(ctx, text, Constraints{}, maxReservedSchema, math.MaxInt64)
	if err != nil {
		return err
	}
	compiled.release()
	return nil
}

// checkReservedUpdate validates an update of a reserved tenant. Unlike checkUpdate, it accepts the
// deletion of a tuple whose relation or type the schema no longer has.
func checkReservedUpdate(g *graph.Graph, u *Update) error {
	err := checkUpdate(g, u)
	var rejected *schema.NotAllowedError
	if u.Op == Delete && errors.As(err, &rejected) {
		return nil
	}
	return err
}
