package authz

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A review stops early when it reaches maxReviewRows or maxReviewTime. A review that is grouped by subject
// lists defaultReviewSubjects subjects by default, and at most maxReviewSubjects.
const (
	defaultReviewSubjects = 1000
	maxReviewSubjects     = 10_000
	maxReviewRows         = 250_000
	maxReviewTime         = 20 * time.Second
)

// Reviews reviews access in a tenant, and offboards its subjects.
type Reviews struct{ tenant *Tenant }

// Reviews returns the reviews of the tenant.
func (tn *Tenant) Reviews() Reviews { return Reviews{tn} }

// A ReviewRequest asks who has access to objects, or what subjects have access to.
type ReviewRequest struct {
	// Target is the object or subject to review. A wildcard selects everything of its type.
	//
	// Target is treated as a subject if AsSubject is set, if it is a userset, or if its type has no
	// relations. Otherwise it is treated as an object.
	Target    tuple.Subject
	AsSubject bool
	// WholeTenant reviews the whole tenant. Target and AsSubject are then ignored.
	WholeTenant bool
	// Permission restricts the review to the permissions and relations with this name.
	Permission string
	// BySubject returns one entry per subject instead of rows, as a sharing dialog needs. It applies to the
	// review of a single object.
	BySubject bool
	// Removable lists the relations from which the application can remove a subject. The review reports what
	// access each subject would retain after such a removal. An empty list means all relations. Removable
	// requires BySubject.
	Removable []string
	// Limit is the number of rows or subjects after which the review is cut short. Zero selects the default.
	Limit       int
	Consistency Consistency
}

// A ReviewRow is a row of a Review.
type ReviewRow = review.Row

// A ReviewSubject is a subject of a Review.
type ReviewSubject = review.Subject

// A Review lists access at one view. It is valid only until the callback that receives it returns.
type Review struct {
	*review.Review
	// Unknown is a warning that the reviewed subject appears in no tuple. It is empty otherwise.
	Unknown string
	Token   string
	Time    int64
	// Writes[i] describes the write that created Tuples[i]. It is filled in by FindAuthors. If some writes
	// could not be found, AuthorsMessage explains which.
	Writes         []review.Write
	AuthorsMessage string

	request   ReviewRequest
	tenant    *Tenant
	evaluator *Evaluator
}

// Review computes a review, passes it to the callback, and returns the callback's error. The review counts
// against the query memory budget until the callback returns. A target that appears in no tuple is an error,
// unless it has access through wildcards.
func (rv Reviews) Review(ctx context.Context, r ReviewRequest, use func(*Review) error) error {
	tn := rv.tenant
	ev, err := tn.Evaluator(ctx, ModelSelector{}, r.Consistency)
	if err != nil {
		return err
	}
	ev.task = &task{scheduler: tn.service.scheduler}
	defer ev.task.release()

	q, err := ev.reviewQuery(&r)
	if err != nil {
		return err
	}
	for _, p := range q.Permissions {
		if err := cmp.Or(ev.gaps.requireUnaffected(ev.graph, p.Type, p.Name), Yield(ctx)); err != nil {
			return err
		}
	}

	lease := ev.task.Lease(ctx)
	defer lease.Release()
	out, err := ev.review(ctx, tn, r, q, lease)
	if err != nil {
		return err
	}

	if q.Scope != review.OfMany {
		out.Unknown = ev.findUnknown(ctx, r.Target)
	}
	if out.Unknown != "" && (!r.AsSubject || len(out.Rows) == 0) {
		return &Error{
			Reason:  apierr.ResourceNotFound,
			Detail:  apierr.ResourceType("object"),
			Field:   "target",
			Value:   r.Target.String(),
			Message: out.Unknown,
			Fix:     "check the ID and the tenant",
		}
	}
	return use(out)
}

// reviewQuery validates the request and converts it to a review.Query, leaving the limits unset. It sets request.AsSubject if
// the target can only be a subject.
func (ev *Evaluator) reviewQuery(request *ReviewRequest) (review.Query, error) {
	query := review.Query{Scope: review.OfMany, Target: request.Target, BySubject: request.BySubject}
	objectType := ""
	if !request.WholeTenant {
		if err := ev.validateTarget("target", request.Target); err != nil {
			return query, err
		}
		request.AsSubject = request.AsSubject || request.Target.Relation != "" || len(ev.Schema().Definition(request.Target.Type).Relations) == 0
		query.Scope = review.OfObject
		objectType = request.Target.Type
		if request.AsSubject {
			query.Scope = review.OfSubject
			query.SubjectType = request.Target.Type
			objectType = ""
		}
		if request.Target.IsWildcard() {
			query.Scope = review.OfMany
		}
	}

	if request.BySubject && query.Scope != review.OfObject {
		return query, &Error{
			Reason:  apierr.InvalidField,
			Field:   "by_subject",
			Value:   "true",
			Message: "a review by subject needs one object as its target",
			Fix:     "name an object whose type has relations, or omit by_subject",
		}
	}

	if err := ev.validateRemovable(request); err != nil {
		return query, err
	}
	query.Removable = slices.Compact(slices.Sorted(slices.Values(request.Removable)))

	query.Permissions = reviewedPermissions(ev.graph, objectType, request.Permission)
	if request.Permission != "" && len(query.Permissions) == 0 {
		return query, &Error{
			Reason:  apierr.RelationNotFound,
			Field:   "permission",
			Value:   request.Permission,
			Fix:     "use a name from the schema, or none",
			Message: fmt.Sprintf("%s has no permission %q to review", cmp.Or(objectType, "the schema"), truncate(request.Permission)),
		}
	}
	return query, nil
}

// validateRemovable returns an error unless every name in r.Removable is a stored relation of the target's
// type. The target must already have been validated.
func (ev *Evaluator) validateRemovable(r *ReviewRequest) error {
	for i, name := range r.Removable {
		if !r.BySubject {
			return &Error{
				Reason:  apierr.InvalidField,
				Field:   "removable_relations",
				Value:   truncate(name),
				Message: "removable_relations applies only to a review by subject",
				Fix:     "set by_subject, or omit removable_relations",
			}
		}
		if relation := ev.Schema().Definition(r.Target.Type).Relation(name); relation == nil || relation.IsPermission() {
			return &Error{
				Reason:  apierr.RelationNotFound,
				Field:   fmt.Sprintf("removable_relations[%d]", i),
				Value:   truncate(name),
				Message: fmt.Sprintf("the type %s has no stored relation %q", r.Target.Type, truncate(name)),
				Fix:     "name the relations whose tuples your application deletes",
			}
		}
	}
	return nil
}

// validateTarget checks that target is a valid object, wildcard or userset under the schema. The field
// argument names the request field in errors.
func (ev *Evaluator) validateTarget(field string, target tuple.Subject) error {
	if err := target.Validate(field); err != nil {
		return tupleError(err)
	}

	switch definition := ev.Schema().Definition(target.Type); {
	case definition == nil:
		return &Error{
			Reason:  apierr.TypeNotFound,
			Field:   field + ".type",
			Value:   target.Type,
			Message: fmt.Sprintf("the schema has no type %q", target.Type),
			Fix:     cmp.Or(ev.Schema().SuggestType(target.Type), "use a type from the schema"),
		}
	case target.Relation != "" && definition.Relation(target.Relation) == nil:
		return &Error{
			Reason:  apierr.RelationNotFound,
			Field:   field + ".relation",
			Value:   target.Relation,
			Message: fmt.Sprintf("the type %s has no relation or permission %q", target.Type, target.Relation),
			Fix:     "use a name from the schema",
		}
	}
	return nil
}

// findUnknown returns a warning message if target appears in no tuple, and "" otherwise.
func (ev *Evaluator) findUnknown(ctx context.Context, target tuple.Subject) string {
	unknown := reason.FindUnknown(ctx, ev.view, &graph.Query{Object: target.Object(), Scheduler: ev.task})
	if len(unknown) == 0 {
		return ""
	}
	return unknown[0].String()
}

// reviewedPermissions returns the permissions and relations that a review covers. If typ or name is not
// empty, it returns only the ones with that type or name.
func reviewedPermissions(g *graph.Graph, typ, name string) []review.Permission {
	s := g.Schema()
	var out []review.Permission
	lowered := schema.Lower(s)
	for i, d := range s.Definitions {
		var names []string
		switch {
		case typ != "" && d.Name != typ:
			// The type is not reviewed.
		case name == "" && typ != "":
			names = objectReviewNames(g, d)
		case name == "":
			names = checkedNames(s, d, lowered.Definitions[i])
		case d.Relation(name) != nil:
			names = []string{name}
		}

		for _, name := range names {
			out = append(out, review.Permission{Type: d.Name, Name: name})
		}
	}
	return out
}

// objectReviewNames returns the permissions and relations to list when reviewing objects of type d. These are
// the type's actions (see ListActions), plus each relation that no action covers. Such a review does not show
// the other objects to which a private permission passes access.
//
// An action covers a relation if it grants access through that relation on the same object. There are two
// special cases:
//   - A private permission that no action uses may grant more through the relation, by following another
//     arrow or by omitting an intersection. The relation is then not covered.
//   - An action may subtract the relation. That covers the relation only if it grants nothing elsewhere.
func objectReviewNames(g *graph.Graph, d *schema.Definition) []string {
	names := actionsOfDefinition(g.Schema(), d)
	if len(names) == len(d.Relations) {
		return names
	}

	rewrites := make(map[string]schema.Expr, len(d.Relations))
	for _, r := range d.Relations {
		if r.Rewrite != nil {
			rewrites[r.Name] = r.Rewrite
		}
	}

	public := usesOf(names, rewrites)
	isCovered := map[string]bool{}
	isSubtracted := map[string]bool{}
	for use := range public {
		if use.isSubtracted {
			isSubtracted[use.name] = true
		} else {
			isCovered[use.name] = true
			delete(rewrites, use.name)
		}
	}

	// The rewrites map now holds only permissions that no action grants access through. If one of them uses a
	// relation in a way that no action does, the relation is not covered.
	for use := range usesOf(slices.Collect(maps.Keys(rewrites)), rewrites) {
		if !use.isSubtracted && !public[use] && !public[relationUse{name: use.name, target: use.target}] {
			isCovered[use.name] = false
		}
	}

	for _, r := range d.Relations {
		isBan := isSubtracted[r.Name] && g.Dependencies().Polarity(d.Name, r.Name) == schema.Denies
		if !r.IsPermission() && !isCovered[r.Name] && !isBan {
			names = append(names, r.Name)
		}
	}
	return names
}

// A relationUse describes one way in which an expression reads a relation or permission of its own object.
type relationUse struct {
	name string
	// target is the right side of the arrow if the use has the form name->target. Otherwise it is empty.
	target string
	// isSubtracted is set if the use is on the right side of an odd number of exclusions.
	isSubtracted bool
	// isIntersected is set if the use is inside an intersection, or is an .all().
	isIntersected bool
}

// usesOf returns the ways in which the given permissions use relations of their own object, directly or
// indirectly. It follows only the permissions in rewrites, which maps their names to their expressions.
func usesOf(permissions []string, rewrites map[string]schema.Expr) map[relationUse]bool {
	type operand struct {
		expr                        schema.Expr
		isSubtracted, isIntersected bool
	}
	var queue []operand
	for _, name := range permissions {
		queue = append(queue, operand{expr: &schema.Ref{Name: name}})
	}

	uses := map[relationUse]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		isSubtracted, isIntersected := queue[0].isSubtracted, queue[0].isIntersected
		switch e := queue[0].expr.(type) {
		case *schema.Ref:
			if use := (relationUse{e.Name, "", isSubtracted, isIntersected}); !uses[use] {
				uses[use] = true
				queue = append(queue, operand{rewrites[e.Name], isSubtracted, isIntersected})
			}
		case *schema.Arrow:
			uses[relationUse{e.Tupleset, e.Target, isSubtracted, isIntersected || e.All}] = true
		case *schema.Exclusion:
			queue = append(queue, operand{e.Base, isSubtracted, isIntersected}, operand{e.Subtract, !isSubtracted, isIntersected})
		default:
			_, isIntersection := e.(*schema.Intersection)
			for _, child := range schema.Children(e) {
				queue = append(queue, operand{child, isSubtracted, isIntersected || isIntersection})
			}
		}
	}
	return uses
}

// checkedNames returns the names that applications are assumed to check on the type d. These are its actions
// (see ListActions), plus any relations that none of its permissions uses. Without the latter, a review would
// miss those relations' subjects.
//
// The last argument is the result of applying schema.Lower to d, which adds helper permissions. Relations
// used by helpers or by private permissions are left out, because they show up through the actions built on
// those permissions.
func checkedNames(s *schema.Schema, d, lowered *schema.Definition) []string {
	names := actionsOfDefinition(s, d)
	if len(names) == len(d.Relations) {
		return names
	}

	isUsed := map[string]bool{}
	var visit func(e schema.Expr)
	visit = func(e schema.Expr) {
		switch e := e.(type) {
		case *schema.Ref:
			isUsed[e.Name] = true
		case *schema.Arrow:
			isUsed[e.Tupleset] = true
		}
		for _, child := range schema.Children(e) {
			visit(child)
		}
	}
	for _, r := range lowered.Relations {
		visit(r.Rewrite)
	}

	for _, r := range d.Relations {
		if !r.IsPermission() && !isUsed[r.Name] {
			names = append(names, r.Name)
		}
	}
	return names
}

// limited returns a copy of q that uses ev's evaluation time, limits and task. The duration argument caps the
// query's timeout. ev must have a task.
func (ev *Evaluator) limited(ctx context.Context, q review.Query, limit time.Duration) *review.Query {
	q.Time = beforeDeadline(ctx, limit)
	q.Now = ev.Time
	q.Limits = ev.service.opts.Limits
	q.Scheduler = ev.task
	return &q
}

// review runs q, which is the query built from the request r. ev must have a task.
func (ev *Evaluator) review(ctx context.Context, tn *Tenant, r ReviewRequest, q review.Query, lease graph.Lease) (*Review, error) {
	q.MaxRows = min(cmp.Or(r.Limit, maxReviewRows), maxReviewRows)
	if q.BySubject {
		q.MaxRows = min(cmp.Or(r.Limit, defaultReviewSubjects), maxReviewSubjects)
	}

	result, err := review.Run(ctx, ev.graph, ev.view, ev.limited(ctx, q, maxReviewTime), lease)
	if err != nil {
		return nil, queryErrorFor(ctx, err)
	}
	return &Review{
		Review:         result,
		Token:          ev.Token,
		Time:           ev.Time,
		Writes:         make([]review.Write, len(result.Tuples)),
		AuthorsMessage: "not requested",
		request:        r,
		tenant:         tn,
		evaluator:      ev,
	}, nil
}

// FindAuthors fills in r.Writes from the audit trail. If the caller lacks ScopeAudit or the node has no
// complete trail, it explains that in r.AuthorsMessage and returns nil.
func (r *Review) FindAuthors(ctx context.Context) error {
	if !PrivilegesOf(ctx).May(ScopeAudit) {
		r.AuthorsMessage = "omitted, because they require the audit scope"
		return nil
	}

	ev := r.evaluator
	records, since, err := r.tenant.log.findOrigins(ctx, ev.view, ev.task, r.Tuples)
	if hasReason(err, apierr.FeatureNotEnabled) || hasDetail(err, apierr.NodeNotReady, apierr.CaseAuditTrailIncomplete) {
		r.AuthorsMessage = "omitted, because this node has no complete audit trail"
		return nil
	}
	if err != nil {
		return err
	}

	r.AuthorsMessage = "from the audit trail"
	for i, record := range records {
		switch {
		case record != nil:
			r.Writes[i] = review.Write{Author: record.Caller, Reason: record.Reason, Time: record.Time.UnixNano()}
		case since.IsZero():
			r.AuthorsMessage = "from the audit trail, which lacks some of the tuples"
		default:
			r.AuthorsMessage = "from the audit trail, for the tuples written since " + since.UTC().Format(time.RFC3339)
		}
	}
	return nil
}

// WriteCSV writes the review to w as CSV, and returns the first write error.
func (r *Review) WriteCSV(w io.Writer) error {
	h := review.Header{
		Review:     "object " + r.request.Target.String(),
		Permission: cmp.Or(r.request.Permission, review.AllPermissions),
		Tenant:     r.evaluator.view.Tenant(),
		Token:      r.Token,
		Time:       time.Unix(0, r.Time).UTC().Format(time.RFC3339),
		Authors:    r.AuthorsMessage,
	}
	switch {
	case r.request.WholeTenant:
		h.Review = "everything"
	case r.request.AsSubject:
		h.Review = "subject " + r.request.Target.String()
	}
	return r.Review.WriteCSV(w, h, r.Writes)
}
