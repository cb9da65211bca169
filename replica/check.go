package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// These limits equal those of the servers. A larger request is sent to the cluster, so that the caller
// gets the server's error.
const (
	maxContext    = 64 << 10 // bytes
	maxContextual = 1000
	maxQuestions  = 1000
)

// Check decides whether a subject has a permission on an object. It answers from the local copy if it
// can, and otherwise calls [client.Client.Check], which describes the request and the answer.
func (r *Replica) Check(ctx context.Context, q client.CheckRequest) (client.Answer, error) {
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)
	d, consistency, why := r.route(q.Tenant, q.Consistency)
	if why == local && !r.covered.Has(q.Object.Type, q.Permission) {
		why = notCovered
	}
	if why == local {
		if a, ok := d.check(ctx, &q, consistency); ok {
			r.counts.local.add()
			return a, nil
		}
		why = undecided
	}
	return askCluster(ctx, r, why, q.Tenant, q.Consistency, func(consistency client.Consistency) (client.Answer, error) {
		q.Consistency = consistency
		return r.client.Check(ctx, q)
	})
}

// Allowed reports whether s has the permission on o in the Replica's tenant. It returns false if the
// check fails, or if the decision depends on a caveat context.
func (r *Replica) Allowed(ctx context.Context, o tuple.Object, permission string, s tuple.Subject) (bool, error) {
	a, err := r.Check(ctx, client.CheckRequest{Object: o, Permission: permission, Subject: s})
	return err == nil && a.Allowed(), err
}

// check answers q from the local copy. After any error, ok is false and the caller asks the cluster, so
// that the errors that users see always come from a server.
func (d dataset) check(ctx context.Context, q *client.CheckRequest, consistency authz.Consistency) (answer client.Answer, ok bool) {
	question, contextual, ok := questionOf(q.Object, q.Permission, q.Subject, q.Context, q.Contextual)
	if !ok {
		return answer, false
	}
	a, err := d.Reader.Check(ctx, authz.CheckRequest{
		Question: question, Contextual: contextual, ContextualOnly: authz.ContextualOnly(q.ContextualOnly), Consistency: consistency,
	})
	if err != nil {
		return answer, false
	}
	return client.Answer{
		Decision: decisions[a.Decision], Missing: a.Missing, Steps: a.Steps, Reads: a.Reads, Token: a.Token, Time: time.Unix(0, a.Time).UTC(),
	}, true
}

// decisions maps the decisions of package authz to those of package client.
var decisions = [...]client.Decision{authz.Denied: client.Denied, authz.Conditional: client.Conditional, authz.Allowed: client.Allowed}

// BatchCheck answers several checks at one revision. If the local copy cannot answer all of them, the
// whole batch goes to [client.Client.BatchCheck], which describes the request and the answer.
func (r *Replica) BatchCheck(ctx context.Context, q client.BatchRequest) (client.BatchAnswer, error) {
	if len(q.Questions) == 0 {
		return client.BatchAnswer{}, nil
	}
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)
	d, consistency, why := r.route(q.Tenant, q.Consistency)
	for i := 0; why == local && i < len(q.Questions); i++ {
		if !r.covered.Has(q.Questions[i].Object.Type, q.Questions[i].Permission) {
			why = notCovered
		}
	}
	if why == local {
		if a, ok := d.batch(ctx, &q, consistency); ok {
			r.counts.local.add()
			return a, nil
		}
		why = undecided
	}
	return askCluster(ctx, r, why, q.Tenant, q.Consistency, func(consistency client.Consistency) (client.BatchAnswer, error) {
		q.Consistency = consistency
		return r.client.BatchCheck(ctx, q)
	})
}

// batch answers all checks of q from the local copy. If any of them fails, ok is false and the caller
// sends the whole batch to the cluster.
func (d dataset) batch(ctx context.Context, q *client.BatchRequest, consistency authz.Consistency) (answer client.BatchAnswer, ok bool) {
	if len(q.Questions) > maxQuestions {
		return answer, false
	}
	request := authz.BatchRequest{Questions: make([]authz.Question, len(q.Questions)), Consistency: consistency}
	request.ContextualOnly = authz.ContextualOnly(q.ContextualOnly)
	request.Contextual, ok = contextualOf(q.Contextual)
	if !ok {
		return answer, false
	}
	for i, question := range q.Questions {
		request.Questions[i], _, ok = questionOf(question.Object, question.Permission, question.Subject, question.Context, nil)
		if !ok {
			return answer, false
		}
	}
	a, err := d.Reader.BatchCheck(ctx, request)
	if err != nil {
		return answer, false
	}
	answer = client.BatchAnswer{Results: make([]client.BatchResult, len(a.Results)), Token: a.Token, Time: time.Unix(0, a.Time).UTC()}
	for i, result := range a.Results {
		if result.Err != nil {
			return answer, false
		}
		answer.Results[i] = client.BatchResult{Decision: decisions[result.Decision], Missing: result.Missing, Steps: result.Steps, Reads: result.Reads}
	}
	return answer, true
}

// questionOf converts the arguments of a check to the form in which a server would evaluate them. ok is
// false if a server would refuse them.
func questionOf(o tuple.Object, permission string, s tuple.Subject, context map[string]any,
	tuples []tuple.Tuple) (q authz.Question, contextual []tuple.Tuple, ok bool) {
	q = authz.Question{Object: o, Permission: permission, Subject: withoutEllipsis(s)}
	if len(context) > 0 {
		q.Context, ok = contextOf(context)
		if !ok {
			return q, nil, false
		}
	}
	if len(tuples) > 0 {
		contextual, ok = contextualOf(tuples)
		return q, contextual, ok
	}
	return q, nil, true
}

// withoutEllipsis clears the relation "...", which is another way to write a subject without a relation.
func withoutEllipsis(s tuple.Subject) tuple.Subject {
	if s.Relation == tuple.Plain {
		s.Relation = ""
	}
	return s
}

// contextOf passes a caveat context through JSON, so that its values have the types that a server
// would see. It returns false if the context is invalid or too large.
func contextOf(context map[string]any) (map[string]any, bool) {
	text, err := json.Marshal(context)
	if err != nil || len(text) > maxContext {
		return nil, false
	}
	values, err := tuple.DecodeContext(text)
	return values, err == nil
}

// contextualOf validates contextual tuples and returns them in canonical form. It returns false if a
// server would refuse them.
func contextualOf(tuples []tuple.Tuple) ([]tuple.Tuple, bool) {
	if len(tuples) > maxContextual {
		return nil, false
	}
	out := make([]tuple.Tuple, len(tuples))
	for i, t := range tuples {
		t.Subject = withoutEllipsis(t.Subject)
		if t.Caveat != "" {
			context, err := tuple.CanonicalContext([]byte(t.Context))
			if err != nil {
				return nil, false
			}
			t.Context = context
		}
		if t.Validate() != nil {
			return nil, false
		}
		out[i] = t
	}
	return out, true
}
