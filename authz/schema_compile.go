package authz

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// A compiler compiles schemas within the node's CPU and memory budgets, and caches the compiled form of
// stored schemas.
type compiler struct {
	scheduler *work.Scheduler
	// symbols returns the symbol table that all stores of this node share.
	symbols func() *store.Symbols
	// maxMemory is Options.MaxSchemaMemory.
	maxMemory int64
	cache     schemaCache
	// storing is the memory budget for compiling stored schemas. It is separate from the scheduler's budget,
	// because a request that holds memory for a draft schema may also need to compile a stored one.
	storing work.Budget
}

// parse parses a schema of at most maxSource bytes. It also reserves enough memory to validate and compile
// the schema, and returns that amount in bytes. The amount does not cover regular expressions.
func parse(pause schema.Pauser, reserve reserveFunc, source string, maxSource int) (*schema.Schema, int64, error) {
	// Reserve nothing for a text that is too long. The parser rejects it below.
	if len(source) <= maxSource {
		if err := reserve(schema.EstimateParseMemory(source)); err != nil {
			return nil, 0, err
		}
	}
	ast, err := pause.Parse(source, maxSource)
	if err != nil {
		return nil, 0, err
	}
	bytes := int64(len(source)) + graph.Estimate(ast)
	return ast, bytes, reserve(bytes)
}

// compile parses, validates and compiles a schema of at most maxSource bytes. It reserves memory before each
// step that needs it, and stops as soon as the pause or reserve callback returns an error.
func compile(
	pause schema.Pauser, reserve reserveFunc, source string, maxSource int, syms *store.Symbols, validate func(*schema.Schema) error,
) (*graph.Graph, error) {
	ast, bytes, err := parse(pause, reserve, source, maxSource)
	if err != nil {
		return nil, err
	}
	if err := validate(ast); err != nil {
		return nil, err
	}

	for _, caveat := range ast.Caveats {
		bytes += schema.EstimateRegexpMemory(caveat)
		if err := cmp.Or(reserve(bytes), pause()); err != nil {
			return nil, err
		}
	}
	return graph.CompileWithPauses(pause, ast, syms)
}

// A candidateSchema is a compiled schema that is not stored in a tenant, such as a schema that is about to be
// written or compared. Its memory stays reserved until release is called.
type candidateSchema struct {
	lease    *work.Lease
	graph    *graph.Graph
	warnings []schema.Warning
	// constraints holds the constraints that were checked against the schema. The results field has one
	// outcome per constraint.
	constraints Constraints
	results     []ConstraintResult
}

func (s *candidateSchema) release() { s.lease.Release() }

// compileCandidate compiles source and checks the constraints against it. A constraint that fails is reported
// in the results field, not as an error. Errors have type *Error.
//
// The caller must release the candidateSchema, and must not call compileCandidate while it holds another.
func (c *compiler) compileCandidate(ctx context.Context, source string, constraints Constraints) (*candidateSchema, error) {
	return c.compileCandidateWithin(ctx, source, constraints, schema.MaxSourceLen, c.maxMemory)
}

// compileCandidateWithin is like compileCandidate, but takes explicit limits on text size and memory, in
// bytes.
func (c *compiler) compileCandidateWithin(
	ctx context.Context, source string, constraints Constraints, maxSource int, maxMemory int64,
) (*candidateSchema, error) {
	out := &candidateSchema{constraints: constraints}
	var err error
	out.lease, err = c.withDraftMemory(ctx, maxMemory, func(pause schema.Pauser, reserve reserveFunc) (err error) {
		out.graph, err = compile(pause, reserve, source, maxSource, c.symbols().NewHandle(), func(ast *schema.Schema) (err error) {
			out.warnings, err = pause.Validate(ast)
			return err
		})
		if err != nil {
			return err
		}
		return out.prove(ctx, pause, reserve, maxMemory)
	})
	return out, err
}

// compiledSize returns the size of the compiled form of source, in bytes. It fails if source does not compile
// or violates a constraint.
func (c *compiler) compiledSize(ctx context.Context, source string, constraints Constraints) (int64, error) {
	next := &nextSchema{compiler: c, source: source}
	defer next.release()
	if err := next.prove(ctx, constraints); err != nil {
		return 0, err
	}
	return next.compiled.graph.Size(), nil
}

// withDraftMemory calls attempt while holding a scheduler slot. Memory that the callback reserves is charged
// to the budget for large queries, and a schema that needs more than maxMemory bytes is rejected. The
// callback may run more than once; see withSchemaMemory.
//
// The caller must release the returned lease. Errors have type *Error.
func (c *compiler) withDraftMemory(ctx context.Context, maxMemory int64, attempt func(schema.Pauser, reserveFunc) error) (*work.Lease, error) {
	owner := work.Of(ctx).Owner()
	lease := c.scheduler.Memory.Lease(owner)
	isKept := false
	defer func() {
		if !isKept {
			lease.Release()
		}
	}()

	err := c.withSchemaMemory(ctx, lease, func(reserve reserveFunc) error {
		t, err := acquireSlot(ctx, c.scheduler)
		if err != nil {
			return err
		}
		defer t.release()
		return attempt(t.pauser(ctx), rejectingAbove(maxMemory, owner, reserve))
	})
	if rejected, ok := errors.AsType[*Error](err); ok {
		return nil, rejected
	}
	if err != nil {
		return nil, schemaError(err)
	}

	isKept = true
	return lease, nil
}

// recoverCompile calls compile and converts a panic to an error. Schemas are compiled in their own goroutine,
// where a panic would crash the process, and one tenant's schema must not be able to do that.
func recoverCompile(compile func() (*graph.Graph, int, error)) (g *graph.Graph, size int, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	return compile()
}

// schemaError converts an error from parsing or compiling a schema to an *Error.
func schemaError(err error) *Error {
	var errs schema.Errors
	if !errors.As(err, &errs) || len(errs) == 0 {
		return contextError(err)
	}

	first := errs[0]
	all := make([]string, len(errs))
	for i, e := range errs {
		all[i] = e.Error()
	}
	return &Error{
		Reason:   apierr.InvalidSchema,
		Field:    "schema",
		Value:    first.Word,
		Message:  strings.Join(all, "; "),
		Fix:      "correct the schema; \"pemba validate\" checks it without a server",
		Err:      err,
		Metadata: map[string]string{"line": fmt.Sprint(first.Line), "column": fmt.Sprint(first.Column), "hint": first.Hint},
	}
}

// CompileStored checks that text compiles as a stored schema of v's tenant. It applies no memory limit.
func CompileStored(ctx context.Context, v store.View, text string) error {
	pause := schema.Pauser(ctx.Err)
	_, err := compile(pause, func(int64) error { return nil }, text, schema.MaxSourceLen, v.Symbols().NewHandle(), pause.ValidateStored)
	return err
}

// CompileGenerated checks that text compiles as a generated schema. v must be a view of a reserved tenant.
func CompileGenerated(v store.View, text string) error {
	_, err := compileGenerated(func() error { return nil }, text, v.Symbols().NewHandle())
	return err
}

// A reserveFunc raises the memory reserved for a schema to the given total, in bytes. If it fails, the caller
// must drop what it has built and return the error.
type reserveFunc func(bytes int64) error

// withSchemaMemory calls attempt with a function that reserves memory in the lease, up to
// Options.MaxSchemaMemory. If the attempt fails for lack of memory, withSchemaMemory waits until enough is
// available and tries again. It holds neither memory nor a scheduler slot while it waits, so it cannot
// deadlock.
//
// It returns the attempt's error, or the context's cause. The caller must release the lease.
func (c *compiler) withSchemaMemory(ctx context.Context, lease *work.Lease, attempt func(reserveFunc) error) error {
	for {
		var needed int64
		var shortage error
		err := attempt(func(bytes int64) error {
			needed = min(bytes, c.maxMemory)
			shortage = lease.Raise(needed)
			return shortage
		})
		if shortage == nil || !errors.Is(err, shortage) {
			return err
		}
		if err := lease.Await(ctx, needed); err != nil {
			return err
		}
	}
}

// rejectingAbove wraps a reserveFunc so that it rejects schemas that need more than limit bytes. The owner is
// named in the error.
func rejectingAbove(limit int64, owner work.Owner, reserve reserveFunc) reserveFunc {
	return func(bytes int64) error {
		if bytes <= limit {
			return reserve(bytes)
		}
		return &Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitName("schema_memory"),
			Limit:   limit,
			Field:   "schema",
			Message: fmt.Sprintf("compiling this schema may take %d MiB, and a schema of %s may take %d MiB", bytes>>20+1, owner, limit>>20),
			Fix:     "use fewer relations, partials, arrows or regular expressions, or raise --memory-limit, of which one schema may take a 64th",
		}
	}
}
