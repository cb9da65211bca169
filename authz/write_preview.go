package authz

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// An Impact describes who gains and who loses access through a change. An AccessChange is one such gain or
// loss.
type (
	Impact       = impact.Result
	AccessChange = impact.Access
)

// maxImpactExamples limits how many examples of gained access, and of lost access, are reported per
// permission.
const maxImpactExamples = 20

// A PreviewRequest describes a write to preview.
type PreviewRequest struct {
	Updates []Update
	// AllowOlderModels has the same meaning as in WriteRequest.
	AllowOlderModels bool
	// PrivatePermission optionally names a private permission, as TYPE#NAME, to include in the impact
	// analysis.
	PrivatePermission string
}

// A WritePreview describes what a write would change.
type WritePreview struct {
	// Impact omits the permissions that are known not to change.
	Impact Impact
	// Unchanged holds the indexes of the updates that would have no effect.
	Unchanged []int
	// LiftedBans holds the indexes of the updates that delete a ban, which is a tuple that can only deny
	// access.
	LiftedBans []int
	// Kept holds examples of access that survives a deletion because other tuples grant it too.
	Kept []reason.Kept
	// Unknown holds the objects and subjects in the write that do not appear in any stored tuple yet.
	Unknown []reason.Unknown
	Token   string
}

// PreviewWrite validates the updates as Write does, and reports who would gain or lose access if they were
// applied to the latest view. It writes nothing. The limit argument bounds the duration of the analysis.
func (tn *Tenant) PreviewWrite(ctx context.Context, request PreviewRequest, limit time.Duration) (*WritePreview, error) {
	view, g, err := tn.viewAndGraph(ctx, Consistency{Mode: Latest})
	if err != nil {
		return nil, err
	}
	if err := tn.checkUpdatesAt(ctx, view, g, request.Updates, request.AllowOlderModels); err != nil {
		return nil, err
	}

	changes := make([]schema.TupleChange, len(request.Updates))
	for i, u := range request.Updates {
		changes[i] = changeOf(u)
	}
	steps, err := tn.findOlderSteps(ctx, view, g, changes)
	if err != nil {
		return nil, err
	}

	out := &WritePreview{Token: tn.log.token(view)}
	query := impact.Query{Old: g, New: g}
	query.Relation, err = privateMember(request.PrivatePermission, g)
	if err != nil {
		return nil, err
	}

	reading, err := tn.log.readClock(ctx)
	if err != nil {
		return nil, err
	}
	now := reading.Time()

	// Express the updates as overrides, so that they can be evaluated without being written.
	for i, u := range request.Updates {
		override := graph.Override{Tuple: u.Tuple, Effect: graph.EffectWrite}
		switch _, exists := liveTuple(view, override.Key(), now); {
		case u.Op == Replace:
			return nil, &Error{
				Reason:  apierr.InvalidField,
				Field:   fmt.Sprintf("updates[%d].operation", i),
				Message: "a replacement has no preview",
				Fix:     "send the new tuple, and deletions of the others",
			}
		case u.Op == Create && exists:
			return nil, outcomeError(store.Outcome{Code: store.CodeAlreadyExists, Index: i, Detail: override.Key().String()}, &store.Command{})
		case u.Op == Delete:
			override = graph.Hide(override.Key())
		}

		switch {
		case !isOpenFGAStore(view) || checkUpdate(g, &u) == nil:
			query.Tuples = append(query.Tuples, override)
		case checkUpdate(g, &Update{Op: Delete, Tuple: u.Tuple}) == nil:
			// The newest model ignores this tuple. But writing it would overwrite a stored tuple with the
			// same key, so treat it as a deletion.
			query.Tuples = append(query.Tuples, graph.Hide(override.Key()))
		}

		if u.Op != Delete {
			out.addUnknown(ctx, view, override.Key())
		}
		if impact.IsNoop(view, override, now) {
			out.Unchanged = append(out.Unchanged, i)
		} else if u.Op == Delete && steps.step(g, changes[i]) == schema.StepGrant {
			out.LiftedBans = append(out.LiftedBans, i)
		}
	}

	t := &task{scheduler: tn.service.scheduler}
	defer t.release()
	if err := requireConstraints(ctx, t, view, request.Updates); err != nil {
		return nil, err
	}

	kept, err := reason.FindKept(ctx, g, view, graph.Query{Overrides: query.Tuples, Now: now, Limits: tn.service.opts.Limits, Scheduler: t})
	if err != nil {
		return nil, queryErrorFor(ctx, err)
	}
	out.Kept = kept

	out.Impact, err = tn.compare(ctx, view, t, limit, query)
	if err != nil {
		return nil, err
	}
	out.Impact.Permissions = slices.DeleteFunc(out.Impact.Permissions, func(p impact.Permission) bool { return p.IsUnchanged() })
	return out, nil
}

// privateMember parses text as TYPE#NAME, and checks that it names a private permission in one of the graphs.
// If text is empty, it returns the zero Member.
func privateMember(text string, graphs ...*graph.Graph) (impact.Member, error) {
	typ, name, _ := strings.Cut(text, "#")
	hasIt := func(g *graph.Graph) bool {
		d := g.Schema().Definition(typ)
		return d != nil && d.Relation(name) != nil && g.Schema().IsPrivate(d.Relation(name))
	}
	if text != "" && !slices.ContainsFunc(graphs, hasIt) {
		return impact.Member{}, &Error{
			Reason:  apierr.InvalidField,
			Field:   "private_permission",
			Value:   truncate(text),
			Message: "the schema has no such private permission",
			Fix:     `name one as TYPE#NAME, such as "document#_edit_access"`,
		}
	}
	return impact.Member{Type: typ, Name: name}, nil
}

// addUnknown adds the object and the subject of key to p.Unknown, if they appear in no tuple.
func (p *WritePreview) addUnknown(ctx context.Context, v store.View, key tuple.Key) {
	for _, u := range reason.FindUnknown(ctx, v, &graph.Query{Object: key.Object, Subjects: []tuple.Subject{key.Subject}}) {
		if u.ID != tuple.Wildcard && !slices.Contains(p.Unknown, u) {
			p.Unknown = append(p.Unknown, u)
		}
	}
}

// compare computes the impact of the change in q, within the given time limit.
func (tn *Tenant) compare(ctx context.Context, v store.View, t *task, limit time.Duration, q impact.Query) (Impact, error) {
	now, err := tn.log.readClock(ctx)
	if err != nil {
		return Impact{}, err
	}
	q.Now = now.Time()
	q.Limits = tn.service.opts.Limits
	q.Scheduler = t
	q.Examples = maxImpactExamples
	// The time must be positive, because zero would mean no limit.
	q.Time = max(beforeDeadline(ctx, limit), 1)
	result, err := impact.CompareOverTime(ctx, v, q)
	if err != nil {
		return Impact{}, queryErrorFor(ctx, err)
	}
	return *result, nil
}
