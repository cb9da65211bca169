package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// Limits of requests, which are those of the servers. Larger ones are asked remotely and refused
// there.
const (
	maxContext    = 64 << 10 // bytes
	maxContextual = 100
	maxQuestions  = 1000
)

// Check reports whether a subject has a permission on an object, as Client.Check does.
func (r *Replica) Check(ctx context.Context, q client.CheckRequest) (client.Answer, error) {
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)
	d, at, why := r.route(q.Tenant, q.Consistency)
	if why == local && !r.covers(q.Object.Type, q.Permission) {
		why = notCovered
	}
	if why == local {
		if a, ok := d.check(ctx, &q, at); ok {
			r.counts.local.add()
			return a, nil
		}
		why = undecided
	}
	if err := r.acquireRemote(why); err != nil {
		return client.Answer{}, err
	}
	defer func() { <-r.remote }()
	var err error
	q.Consistency, err = r.remoteConsistency(ctx, q.Tenant, q.Consistency, func() error {
		_, err := r.client.Check(ctx, q)
		return err
	})
	if err != nil {
		return client.Answer{}, err
	}
	return r.client.Check(ctx, q)
}

// Allowed reports whether a subject has a permission on an object, as Client.Allowed does.
func (r *Replica) Allowed(ctx context.Context, o tuple.Object, permission string, s tuple.Subject) (bool, error) {
	a, err := r.Check(ctx, client.CheckRequest{Object: o, Permission: permission, Subject: s})
	return err == nil && a.Allowed(), err
}

// check answers a question from the copy. ok is false if there is no answer. The cluster is
// asked then, so errors are always those of a server.
func (d *dataset) check(ctx context.Context, q *client.CheckRequest, at authz.Consistency) (answer client.Answer, ok bool) {
	question, contextual, ok := questionOf(q.Object, q.Permission, q.Subject, q.Context, q.Contextual)
	if !ok {
		return answer, false
	}
	a, err := d.reader.Check(ctx, authz.CheckRequest{Tenant: d.tenant, Question: question, Contextual: contextual, Consistency: at})
	if err != nil {
		return answer, false
	}
	return client.Answer{
		Decision: decisions[a.Decision], Missing: a.Missing, Steps: a.Steps, Reads: a.Reads, Token: a.Token, Time: time.Unix(0, a.Time).UTC(),
	}, true
}

// decisions translates decisions. The zero value is not one.
var decisions = [...]client.Decision{authz.Denied: client.Denied, authz.Conditional: client.Conditional, authz.Allowed: client.Allowed}

// BatchCheck answers several questions at one revision, as Client.BatchCheck does.
func (r *Replica) BatchCheck(ctx context.Context, q client.BatchRequest) (client.BatchAnswer, error) {
	q.Tenant = cmp.Or(q.Tenant, r.config.Tenant)
	d, at, why := r.route(q.Tenant, q.Consistency)
	for i := 0; why == local && i < len(q.Questions); i++ {
		if !r.covers(q.Questions[i].Object.Type, q.Questions[i].Permission) {
			why = notCovered
		}
	}
	if why == local {
		if a, ok := d.batch(ctx, &q, at); ok {
			r.counts.local.add()
			return a, nil
		}
		why = undecided
	}
	if err := r.acquireRemote(why); err != nil {
		return client.BatchAnswer{}, err
	}
	defer func() { <-r.remote }()
	var err error
	q.Consistency, err = r.remoteConsistency(ctx, q.Tenant, q.Consistency, func() error {
		_, err := r.client.BatchCheck(ctx, q)
		return err
	})
	if err != nil {
		return client.BatchAnswer{}, err
	}
	return r.client.BatchCheck(ctx, q)
}

// batch is check for several questions. One without an answer leaves all to the cluster.
func (d *dataset) batch(ctx context.Context, q *client.BatchRequest, at authz.Consistency) (answer client.BatchAnswer, ok bool) {
	if len(q.Questions) == 0 || len(q.Questions) > maxQuestions {
		return answer, false
	}
	request := authz.BatchRequest{Tenant: d.tenant, Questions: make([]authz.Question, len(q.Questions)), Consistency: at}
	for i, question := range q.Questions {
		var contextual []tuple.Tuple
		if i == 0 {
			contextual = q.Contextual
		}
		var tuples []tuple.Tuple
		if request.Questions[i], tuples, ok = questionOf(question.Object, question.Permission, question.Subject, question.Context, contextual); !ok {
			return answer, false
		}
		if i == 0 {
			request.Contextual = tuples
		}
	}
	a, err := d.reader.BatchCheck(ctx, request)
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

// questionOf translates a question as a server does. ok is false if a server would refuse it.
func questionOf(o tuple.Object, permission string, s tuple.Subject, context map[string]any, tuples []tuple.Tuple) (q authz.Question, contextual []tuple.Tuple, ok bool) {
	q = authz.Question{Object: o, Permission: permission, Subject: withoutEllipsis(s)}
	if len(context) > 0 {
		if q.Context, ok = contextOf(context); !ok {
			return q, nil, false
		}
	}
	if len(tuples) > 0 {
		contextual, ok = contextualOf(tuples)
		return q, contextual, ok
	}
	return q, nil, true
}

// withoutEllipsis removes the relation that means none.
func withoutEllipsis(s tuple.Subject) tuple.Subject {
	if s.Relation == tuple.Plain {
		s.Relation = ""
	}
	return s
}

// contextOf converts values of any Go type to those that a server gets.
func contextOf(context map[string]any) (map[string]any, bool) {
	text, err := json.Marshal(context)
	if err != nil || len(text) > maxContext {
		return nil, false
	}
	values, err := tuple.DecodeContext(text)
	return values, err == nil
}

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
