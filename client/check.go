package client

import (
	"context"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A CheckRequest asks whether Subject has Permission on Object.
type CheckRequest struct {
	// Tenant is the tenant to ask. The default is Config.Tenant.
	Tenant string
	Object tuple.Object
	// Permission is the name of a permission or a relation of the object's type.
	Permission string
	Subject    tuple.Subject
	// Context supplies values for the parameters of caveats. It must be encodable as JSON.
	Context map[string]any
	// Contextual holds tuples that this request treats as if they were stored.
	Contextual []tuple.Tuple
	// ContextualOnly names a relation, as TYPE#RELATION, whose tuples exist only in Contextual. The request
	// fails if that relation can take access away, or has a stored tuple for Subject. Package iam sets it.
	ContextualOnly string
	// Consistency says how recent the data must be. The zero value accepts any revision, unless
	// Config.ReadYourWrites is set.
	Consistency Consistency
}

// An Answer is the result of a check.
type Answer struct {
	Decision Decision
	// Missing names the caveat parameters that the request lacked, if Decision is Conditional.
	Missing []string
	// Steps and Reads measure the cost of the check, in evaluation steps and in tuples read.
	Steps int
	Reads int
	// Token is the consistency token of the revision at which the check was answered.
	Token string
	// Time is the time against which the expiry of tuples was evaluated.
	Time time.Time
}

// Allowed reports whether the decision is Allowed. It returns false for Conditional.
func (a Answer) Allowed() bool { return a.Decision == Allowed }

// A checkMessage holds a request message together with its object and subject, so that they take a single
// allocation.
type checkMessage struct {
	request pb.CheckRequest
	object  pb.Object
	subject pb.Subject
}

func (c *Client) checkMessage(r *CheckRequest, consistency Consistency) (*pb.CheckRequest, error) {
	m := &checkMessage{}
	m.object.Type, m.object.Id = r.Object.Type, r.Object.ID
	m.subject.Type, m.subject.Id, m.subject.Relation = r.Subject.Type, r.Subject.ID, r.Subject.Relation
	m.request.Tenant = c.tenant(r.Tenant)
	m.request.Object = &m.object
	m.request.Permission = r.Permission
	m.request.Subject = &m.subject
	m.request.ContextualTuples = tuplepb.Tuples(r.Contextual)
	m.request.ContextualOnly = r.ContextualOnly
	m.request.Consistency = consistency.message()
	var err error
	m.request.ContextJson, err = contextText("context_json", r.Context)
	return &m.request, err
}

// Check decides whether a subject has a permission on an object. An error is an *Error and means that
// there is no decision. A denial is not an error.
func (c *Client) Check(ctx context.Context, r CheckRequest) (Answer, error) {
	tenant := c.tenant(r.Tenant)
	consistency := c.consistency(tenant, r.Consistency)
	answer, err := c.checkAt(ctx, &r, consistency)
	if err != nil && consistency != r.Consistency && c.dropsWriteToken(tenant, consistency, err) {
		return c.checkAt(ctx, &r, Latest())
	}
	return answer, err
}

// checkAt sends the check r with the given consistency, merged with concurrent checks if possible.
func (c *Client) checkAt(ctx context.Context, r *CheckRequest, consistency Consistency) (Answer, error) {
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return Answer{}, err
	}
	if c.merging && c.isConnected() && mergeable(ctx, r, contextJSON) {
		return c.checkMerged(ctx, r, consistency, contextJSON)
	}
	return c.checkUnbatched(ctx, r, consistency)
}

// Allowed reports whether s has the permission on o in the Client's tenant. It returns false if the check
// fails, or if the decision depends on a caveat context. Use [Client.Check] to supply a context.
func (c *Client) Allowed(ctx context.Context, o tuple.Object, permission string, s tuple.Subject) (bool, error) {
	a, err := c.Check(ctx, CheckRequest{Object: o, Permission: permission, Subject: s})
	return err == nil && a.Allowed(), err
}

func answerFrom(p *pb.CheckResponse) (Answer, error) {
	a := Answer{
		Decision: decisionFrom(p.GetDecision()), Missing: p.GetMissingContext(),
		Steps: int(p.GetWork().GetSteps()), Reads: int(p.GetWork().GetReads()),
		Token: p.GetToken(), Time: p.GetDecisionTime().AsTime(),
	}
	return a, a.Decision.requireKnown()
}

// requireKnown returns an error if d is NoDecision, which also stands for a decision that only a newer
// server knows.
func (d Decision) requireKnown() error {
	if d == NoDecision {
		return newError(ReasonNoDecision, "the server's response has a decision that this client does not know", "")
	}
	return nil
}

// withWriteToken calls read with the effective consistency. With Config.ReadYourWrites, that can be the
// token of this Client's newest write. If the cluster refuses that token, withWriteToken calls read
// again with Latest.
func (c *Client) withWriteToken(tenant string, asked Consistency, read func(Consistency) error) error {
	tenant = c.tenant(tenant)
	consistency := c.consistency(tenant, asked)
	err := read(consistency)
	if err != nil && consistency != asked && c.dropsWriteToken(tenant, consistency, err) {
		return read(Latest())
	}
	return err
}

// dropsWriteToken reports whether err says that the cluster no longer accepts the token of consistency,
// and if so forgets the token. That happens after the cluster was restored, or the tenant was deleted
// and created again. The caller should then read the latest revision instead.
func (c *Client) dropsWriteToken(tenant string, consistency Consistency, err error) bool {
	switch reasonOf(err) {
	case ReasonForeignToken, ReasonOldIncarnation, ReasonOtherTenant, ReasonTokenAhead:
		c.tokens.forget(tenant, consistency.token)
		return true
	}
	return false
}

// A Question is one check of a batch. Its fields have the same meaning as in a [CheckRequest].
type Question struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	Context    map[string]any
}

// A BatchRequest contains up to 1,000 checks, which are all answered at the same revision and time.
// Tenant, Contextual, ContextualOnly and Consistency apply to all of them, and have the same meaning as in a [CheckRequest].
type BatchRequest struct {
	Tenant         string
	Questions      []Question
	Contextual     []tuple.Tuple
	ContextualOnly string
	Consistency    Consistency
}

// A BatchAnswer contains one result for each question, in the same order. Token identifies the revision
// that was read, and Time is the time against which the expiry of tuples was evaluated.
type BatchAnswer struct {
	Results []BatchResult
	Token   string
	Time    time.Time
}

// A BatchResult is the decision on one question of a batch, or the error that prevented a decision.
type BatchResult struct {
	// Decision is NoDecision if and only if Err is set.
	Decision Decision
	// Missing names the caveat parameters that the question lacked, if Decision is Conditional.
	Missing []string
	// Steps and Reads measure the cost of the check, in evaluation steps and in tuples read.
	Steps int
	Reads int
	// Err is nil or an *Error.
	Err error
}

// Allowed reports whether the decision is Allowed. It returns false for Conditional and after an error.
func (r BatchResult) Allowed() bool { return r.Err == nil && r.Decision == Allowed }

// BatchCheck answers several checks at one revision. If a single check fails, only its BatchResult has
// an error. BatchCheck itself returns an *Error if the request fails as a whole.
func (c *Client) BatchCheck(ctx context.Context, r BatchRequest) (BatchAnswer, error) {
	var answer BatchAnswer
	err := c.withWriteToken(r.Tenant, r.Consistency, func(consistency Consistency) error {
		message, err := c.batchMessage(&r, consistency)
		if err != nil {
			return err
		}
		reply, err := c.read(ctx, pb.PermissionService_BatchCheck_FullMethodName, message, new(pb.BatchCheckResponse))
		if err != nil {
			return err
		}
		answer, err = batchFrom(reply.(*pb.BatchCheckResponse), len(r.Questions))
		return err
	})
	return answer, err
}

func (c *Client) batchMessage(r *BatchRequest, consistency Consistency) (*pb.BatchCheckRequest, error) {
	m := &pb.BatchCheckRequest{
		Tenant: c.tenant(r.Tenant), ContextualTuples: tuplepb.Tuples(r.Contextual), Consistency: consistency.message(),
		Items: make([]*pb.BatchCheckItem, len(r.Questions)), ContextualOnly: r.ContextualOnly,
	}
	for i, q := range r.Questions {
		contextJSON, err := contextText("items.context_json", q.Context)
		if err != nil {
			return nil, err
		}
		m.Items[i] = &pb.BatchCheckItem{
			Object: tuplepb.Object(q.Object), Permission: q.Permission, Subject: tuplepb.Subject(q.Subject), ContextJson: contextJSON,
		}
	}
	return m, nil
}

func batchFrom(p *pb.BatchCheckResponse, questions int) (BatchAnswer, error) {
	a := BatchAnswer{Token: p.GetToken(), Time: p.GetDecisionTime().AsTime()}
	if len(p.GetResults()) != questions {
		return a, NoDecision.requireKnown()
	}
	a.Results = make([]BatchResult, questions)
	for i, r := range p.GetResults() {
		result := BatchResult{
			Decision: decisionFrom(r.GetDecision()), Missing: append([]string(nil), r.GetMissingContext()...),
			Steps: int(r.GetWork().GetSteps()), Reads: int(r.GetWork().GetReads()),
		}
		switch {
		case r.GetError() != nil:
			result.Decision = NoDecision
			result.Err = itemError(r.GetError())
		case result.Decision == NoDecision:
			result.Err = NoDecision.requireKnown()
		}
		a.Results[i] = result
	}
	return a, nil
}
