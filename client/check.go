package client

import (
	"context"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A CheckRequest asks whether Subject has Permission on Object.
type CheckRequest struct {
	Tenant      string // "" = Config.Tenant
	Object      tuple.Object
	Permission  string // or relation
	Subject     tuple.Subject
	Context     map[string]any // values of caveat parameters
	Contextual  []tuple.Tuple  // treated as if they were stored
	Consistency Consistency
}

// An Answer is the result of a check.
type Answer struct {
	Decision Decision
	Missing  []string  // with Conditional: the missing caveat parameters
	Steps    int       // evaluation steps on the server
	Reads    int       // tuples that were read
	Token    string    // consistency token of the view
	Time     time.Time // time at which expiration was evaluated
}

// Allowed reports whether access is allowed. Conditional means it is not.
func (a Answer) Allowed() bool { return a.Decision == Allowed }

// A checkMessage is a CheckRequest with its parts in one allocation.
type checkMessage struct {
	request pb.CheckRequest
	object  pb.Object
	subject pb.Subject
}

func (c *Client) checkMessage(r *CheckRequest, at Consistency) (*pb.CheckRequest, error) {
	m := &checkMessage{}
	m.object.Type, m.object.Id = r.Object.Type, r.Object.ID
	m.subject.Type, m.subject.Id, m.subject.Relation = r.Subject.Type, r.Subject.ID, r.Subject.Relation
	m.request.Tenant = c.tenant(r.Tenant)
	m.request.Object, m.request.Permission, m.request.Subject = &m.object, r.Permission, &m.subject
	m.request.ContextualTuples = tupleMessages(r.Contextual)
	m.request.Consistency = at.message()
	var err error
	m.request.ContextJson, err = contextText("context_json", r.Context)
	return &m.request, err
}

// Check reports whether a subject has a permission on an object. An error means that there is
// no decision, neither "denied" nor "allowed".
func (c *Client) Check(ctx context.Context, r CheckRequest) (Answer, error) {
	tenant := c.tenant(r.Tenant)
	at := c.consistency(tenant, r.Consistency)
	answer, err := c.checkAt(ctx, &r, at)
	if err != nil && at != r.Consistency && c.dropsWriteToken(tenant, at, err) {
		return c.checkAt(ctx, &r, Latest())
	}
	return answer, err
}

// checkAt is Check with a fixed consistency.
func (c *Client) checkAt(ctx context.Context, r *CheckRequest, at Consistency) (Answer, error) {
	context, err := contextText("context_json", r.Context)
	if err != nil {
		return Answer{}, err
	}
	if c.merging && c.isConnected() && mergeable(ctx, r, context) {
		return c.checkMerged(ctx, r, at, context)
	}
	return c.checkUnbatched(ctx, r, at)
}

// Allowed reports whether a subject has a permission on an object, without context. It
// returns false if the decision is conditional.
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
	return a, a.Decision.check()
}

// check returns an error if there is no decision, or an unknown one of a later version.
func (d Decision) check() error {
	if d == NoDecision {
		return newError(ReasonNoDecision, "the server's response has a decision that this client does not know", "")
	}
	return nil
}

// withWriteToken calls read with the requested consistency, or with at least this Client's
// newest write.
func (c *Client) withWriteToken(tenant string, asked Consistency, read func(Consistency) error) error {
	tenant = c.tenant(tenant)
	at := c.consistency(tenant, asked)
	err := read(at)
	if err != nil && at != asked && c.dropsWriteToken(tenant, at, err) {
		return read(Latest())
	}
	return err
}

// dropsWriteToken removes the token of at if err says that the cluster no longer accepts it, because
// the cluster was restored or the tenant was deleted and created again. The caller then reads
// the latest view instead.
func (c *Client) dropsWriteToken(tenant string, at Consistency, err error) bool {
	switch reasonOf(err) {
	case ReasonForeignToken, ReasonOldIncarnation, ReasonOtherTenant, ReasonTokenAhead:
		c.tokens.forget(tenant, at.token)
		return true
	}
	return false
}

// A Question is one check of a batch.
type Question struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	Context    map[string]any
}

// A BatchRequest contains up to 1,000 checks, which are answered at one view and time.
type BatchRequest struct {
	Tenant      string
	Questions   []Question
	Contextual  []tuple.Tuple // for all questions
	Consistency Consistency
}

// A BatchAnswer contains one result for each question, in the same order.
type BatchAnswer struct {
	Results []BatchResult
	Token   string
	Time    time.Time
}

// A BatchResult is the decision on one question, or an error.
type BatchResult struct {
	Decision Decision // NoDecision if and only if Err is set
	Missing  []string
	Steps    int
	Reads    int
	Err      error // an *Error
}

// Allowed reports whether access is allowed. Conditional means it is not.
func (r BatchResult) Allowed() bool { return r.Err == nil && r.Decision == Allowed }

// BatchCheck answers several questions. If one fails, only its result has an error.
func (c *Client) BatchCheck(ctx context.Context, r BatchRequest) (BatchAnswer, error) {
	var answer BatchAnswer
	err := c.withWriteToken(r.Tenant, r.Consistency, func(at Consistency) error {
		message, err := c.batchMessage(&r, at)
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

func (c *Client) batchMessage(r *BatchRequest, at Consistency) (*pb.BatchCheckRequest, error) {
	m := &pb.BatchCheckRequest{
		Tenant: c.tenant(r.Tenant), ContextualTuples: tupleMessages(r.Contextual), Consistency: at.message(),
		Items: make([]*pb.BatchCheckItem, len(r.Questions)),
	}
	for i, q := range r.Questions {
		context, err := contextText("items.context_json", q.Context)
		if err != nil {
			return nil, err
		}
		m.Items[i] = &pb.BatchCheckItem{
			Object: objectMessage(q.Object), Permission: q.Permission, Subject: subjectMessage(q.Subject), ContextJson: context,
		}
	}
	return m, nil
}

func batchFrom(p *pb.BatchCheckResponse, questions int) (BatchAnswer, error) {
	a := BatchAnswer{Token: p.GetToken(), Time: p.GetDecisionTime().AsTime()}
	if len(p.GetResults()) != questions {
		return a, NoDecision.check()
	}
	a.Results = make([]BatchResult, questions)
	for i, r := range p.GetResults() {
		result := BatchResult{
			Decision: decisionFrom(r.GetDecision()), Missing: append([]string(nil), r.GetMissingContext()...),
			Steps: int(r.GetWork().GetSteps()), Reads: int(r.GetWork().GetReads()),
		}
		switch {
		case r.GetError() != nil:
			result.Decision, result.Err = NoDecision, itemError(r.GetError())
		case result.Decision == NoDecision:
			result.Err = NoDecision.check()
		}
		a.Results[i] = result
	}
	return a, nil
}
