package authz

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A review is cut short after maxReviewRows rows or maxReviewTime.
const (
	maxReviewRows = 250_000
	maxReviewTime = 20 * time.Second
)

// Reviews reviews access in a tenant, and offboards its subjects.
type Reviews struct{ tenant *Tenant }

// Reviews returns the reviews of the tenant.
func (tn *Tenant) Reviews() Reviews { return Reviews{tn} }

// A ReviewRequest asks who has access to an object, or what a subject has access to.
type ReviewRequest struct {
	// Target is reviewed as a subject if AsSubject is set, if it is a userset, or if its type has no relations.
	// Otherwise it is reviewed as an object.
	Target    tuple.Subject
	AsSubject bool
	// Permission restricts the review to the permissions and relations with this name.
	Permission string
	// Limit lowers the number of rows after which the review is cut short. Zero selects maxReviewRows.
	Limit       int
	Consistency Consistency
}

// A ReviewRow is a row of a Review.
type ReviewRow = review.Row

// A Review lists access at one view. It is valid only during the call that it is passed to.
type Review struct {
	*review.Review
	IsSubject bool
	// Unknown says that the reviewed subject appears in no tuple, or is empty.
	Unknown string
	Token   string
	Time    int64
	// Writes is parallel to Tuples. FindAuthors fills it, and says in Authors for which tuples it could.
	Writes  []review.Write
	Authors string

	request   ReviewRequest
	tenant    *Tenant
	evaluator *Evaluator
}

// Review computes a review, calls use with it, and returns the error of use. The review counts as the memory of a
// question until then. A target that appears in no tuple is an error, unless it has access through wildcards.
func (s Reviews) Review(ctx context.Context, r ReviewRequest, use func(*Review) error) error {
	tn := s.tenant
	ev, err := tn.Evaluator(ctx, ModelSelector{}, r.Consistency)
	if err != nil {
		return err
	}
	ev.task = &task{scheduler: tn.service.scheduler}
	defer ev.task.release()
	if err := ev.validateTarget("target", r.Target); err != nil {
		return err
	}
	r.AsSubject = r.AsSubject || r.Target.Relation != "" || len(ev.Schema().Definition(r.Target.Type).Relations) == 0
	q := review.Question{Permissions: reviewedPermissions(ev.Schema(), r)}
	if r.Permission != "" && len(q.Permissions) == 0 {
		return &Error{Reason: apierr.UnknownRelation, Field: "permission", Value: r.Permission,
			Message: fmt.Sprintf("there is no permission %q to review for %s", truncate(r.Permission), r.Target.Type), Fix: "use a name from the schema, or none"}
	}
	lease := ev.task.Lease(ctx)
	defer lease.Release()
	out, err := ev.review(ctx, tn, r, q, lease)
	if err != nil {
		return err
	}
	out.Unknown = ev.findUnknown(ctx, r.Target)
	if out.Unknown != "" && (!r.AsSubject || len(out.Rows) == 0) {
		return &Error{Reason: apierr.UnknownObject, Field: "target", Value: r.Target.String(), Message: out.Unknown, Fix: "check the ID and the tenant"}
	}
	return use(out)
}

// validateTarget returns an error about field unless target is an object or a userset of the schema.
func (ev *Evaluator) validateTarget(field string, target tuple.Subject) error {
	if err := target.Validate(field); err != nil {
		return tupleError(err)
	}
	switch definition := ev.Schema().Definition(target.Type); {
	case target.IsWildcard():
		return &Error{Reason: apierr.InvalidField, Field: field + ".id", Value: target.ID, Message: "a wildcard is not one subject", Fix: "name one subject"}
	case definition == nil:
		return &Error{Reason: apierr.UnknownType, Field: field + ".type", Value: target.Type,
			Message: fmt.Sprintf("the schema has no type %q", target.Type), Fix: cmp.Or(ev.Schema().SuggestType(target.Type), "use a type from the schema")}
	case target.Relation != "" && definition.Relation(target.Relation) == nil:
		return &Error{Reason: apierr.UnknownRelation, Field: field + ".relation", Value: target.Relation,
			Message: fmt.Sprintf("the type %s has no relation or permission %q", target.Type, target.Relation), Fix: "use a name from the schema"}
	}
	return nil
}

// findUnknown returns a sentence that says that target appears in no tuple, or "" if it appears in one.
func (ev *Evaluator) findUnknown(ctx context.Context, target tuple.Subject) string {
	unknown := reason.FindUnknown(ctx, ev.view, &graph.Question{Object: target.Object(), Scheduler: ev.task})
	if len(unknown) == 0 {
		return ""
	}
	return unknown[0].String()
}

// reviewedPermissions returns the permissions that r covers. They belong to every type for a subject, and to its own type
// for an object.
func reviewedPermissions(s *schema.Schema, r ReviewRequest) []review.Permission {
	var out []review.Permission
	for _, d := range s.Definitions {
		var names []string
		switch {
		case !r.AsSubject && d.Name != r.Target.Type:
			// The type is not the object's.
		case r.Permission == "":
			names = checkedNames(s, d)
		case slices.ContainsFunc(d.Relations, func(relation *schema.Relation) bool { return relation.Name == r.Permission }):
			names = []string{r.Permission}
		}
		for _, name := range names {
			out = append(out, review.Permission{Type: d.Name, Name: name})
		}
	}
	return out
}

// checkedNames returns the names that applications are assumed to check on a type: its actions, and the relations that
// none of them uses. No action of the type would reveal the subjects of such a relation.
func checkedNames(s *schema.Schema, d *schema.Definition) []string {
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
	for _, r := range d.Relations {
		visit(r.Rewrite)
	}
	for _, r := range d.Relations {
		if !r.IsPermission() && !isUsed[r.Name] {
			names = append(names, r.Name)
		}
	}
	return names
}

// review answers r with the permissions and overrides of q. ev must have a task.
func (ev *Evaluator) review(ctx context.Context, tn *Tenant, r ReviewRequest, q review.Question, lease graph.Lease) (*Review, error) {
	q.Target, q.IsSubject = r.Target, r.AsSubject
	q.MaxRows = min(cmp.Or(r.Limit, maxReviewRows), maxReviewRows)
	q.Time = beforeDeadline(ctx, maxReviewTime)
	q.Now, q.Limits, q.Scheduler = ev.Time, ev.service.opts.Limits, ev.task
	result, err := review.Run(ctx, ev.graph, ev.view, &q, lease)
	if err != nil {
		return nil, questionErrorFor(ctx, err)
	}
	return &Review{
		Review: result, IsSubject: r.AsSubject, Token: ev.Token, Time: ev.Time,
		Writes: make([]review.Write, len(result.Tuples)), Authors: "not requested", request: r, tenant: tn, evaluator: ev,
	}, nil
}

// FindAuthors fills r.Writes from the audit trail. If the caller lacks ScopeAudit or the node has no complete trail,
// it only says so in r.Authors.
func (r *Review) FindAuthors(ctx context.Context) error {
	if !RightsOf(ctx).May(ScopeAudit) {
		r.Authors = "left out, because they need the scope audit"
		return nil
	}
	ev := r.evaluator
	records, since, err := r.tenant.log.findWritten(ctx, ev.view, ev.task, r.Tuples)
	if hasReason(err, apierr.NoAuditTrail) || hasReason(err, apierr.AuditIncomplete) {
		r.Authors = "left out, because this node has no complete audit trail"
		return nil
	}
	if err != nil {
		return err
	}
	r.Authors = "from the audit trail"
	for i, record := range records {
		switch {
		case record != nil:
			r.Writes[i] = review.Write{Author: record.Caller, Reason: record.Reason, Time: record.Time.UnixNano()}
		case since.IsZero():
			r.Authors = "from the audit trail, which lacks some of the tuples"
		default:
			r.Authors = "from the audit trail, for the tuples written since " + since.UTC().Format(time.RFC3339)
		}
	}
	return nil
}

// WriteCSV writes the review as a CSV file, and returns the first error of w.
func (r *Review) WriteCSV(w io.Writer) error {
	h := review.Header{
		Review: "object " + r.request.Target.String(), Permission: cmp.Or(r.request.Permission, "(all)"), Tenant: r.evaluator.view.Tenant(),
		Token: r.Token, Time: time.Unix(0, r.Time).UTC().Format(time.RFC3339), Authors: r.Authors,
	}
	if r.IsSubject {
		h.Review = "subject " + r.request.Target.String()
	}
	return r.Review.WriteCSV(w, h, r.Writes)
}
