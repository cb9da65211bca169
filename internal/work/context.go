package work

import "context"

// ContextKey is the key under which a context has its *Task. It is exported for contexts that implement
// Value themselves, which saves an allocation for each request.
type ContextKey struct{}

// With returns a context whose work belongs to t.
func With(ctx context.Context, t *Task) context.Context {
	return context.WithValue(ctx, ContextKey{}, t)
}

// Of returns the task of ctx, or nil if ctx belongs to no request. The task of a long stream is never
// active, because several goroutines may work for the stream. Each of them uses Fork.
func Of(ctx context.Context) *Task {
	t, _ := ctx.Value(ContextKey{}).(*Task)
	return t
}

// Fork returns a new task for the owner of ctx's task, and a context that has the new task. The task has
// not begun. If ctx has no task, Fork returns ctx and nil.
func Fork(ctx context.Context) (context.Context, *Task) {
	parent := Of(ctx)
	if parent == nil {
		return ctx, nil
	}
	t := new(Task)
	t.InitFrom(parent)
	return With(ctx, t), t
}

// Suspend suspends the task of ctx. A function that waits begins with this line:
//
//	defer work.Suspend(ctx).Resume(ctx)
func Suspend(ctx context.Context) *Task { return Of(ctx).Suspend() }

// BeginStep begins a task for one step of a long stream, and returns it with a context that has it. The caller
// must call End. If the task of ctx is active, or ctx has none, BeginStep returns ctx and nil.
func BeginStep(ctx context.Context) (context.Context, *Task) {
	if Of(ctx).IsActive() {
		return ctx, nil
	}
	ctx, t := Fork(ctx)
	t.Begin(ctx)
	return ctx, t
}
