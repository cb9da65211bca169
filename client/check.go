package client

import (
	"context"
	"fmt"
	"strings"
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
	// fails if that relation can take access away, or has a stored tuple for Subject. Package iamclient sets it.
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
	var who caller
	if c.config.hasCallers() && !c.config.defersKey() {
		var cancel context.CancelFunc
		ctx, cancel = c.withTimeout(ctx)
		defer cancel()
		var err error
		if who, err = c.config.callerOf(ctx); err != nil {
			return Answer{}, err
		}
		ctx = context.WithValue(ctx, callerKey{}, who)
	}
	var answer Answer
	err := c.withWriteToken(r.Tenant, r.Consistency, func(consistency Consistency) (_ string, err error) {
		answer, err = c.checkAt(ctx, &r, who, consistency)
		return answer.Token, err
	})
	if err != nil {
		return Answer{}, err
	}
	return answer, nil
}

// checkAt sends the check r with the given consistency, merged with concurrent checks if possible.
func (c *Client) checkAt(ctx context.Context, r *CheckRequest, who caller, consistency Consistency) (Answer, error) {
	contextJSON, err := contextText("context_json", r.Context)
	if err != nil {
		return Answer{}, err
	}
	if c.merging && len(who.headers) == 0 && c.isConnected() && mergeable(ctx, r, contextJSON) {
		return c.checkMerged(ctx, r, batchKey{c.tenant(r.Tenant), who.key, consistency}, contextJSON)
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

// A Question is one check of a batch. Its fields have the same meaning as in a [CheckRequest].
type Question struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	Context    map[string]any
}

// A BatchRequest contains any number of checks, which are all answered at the same revision.
// Tenant, Contextual, ContextualOnly and Consistency apply to all of them, and have the same meaning as in a [CheckRequest].
type BatchRequest struct {
	Tenant         string
	Questions      []Question
	Contextual     []tuple.Tuple
	ContextualOnly string
	Consistency    Consistency
}

// A BatchAnswer contains one result for each question, in the same order. Token identifies the revision
// that was read, and Time is the time against which the expiry of tuples was evaluated. If the batch
// needed several requests, Time is that of the first one. Both are zero for a batch without questions.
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

// maxBatchQuestions is the server's limit for the checks in one request. maxBatchBytes keeps a request
// small enough for a node with little memory.
const maxBatchQuestions, maxBatchBytes = 1000, 512 << 10

// BatchCheck answers several checks at one revision. If a single check fails, only its BatchResult has
// an error. BatchCheck itself returns an *Error if the request fails as a whole. A large batch is sent in
// several requests, which share one timeout.
func (c *Client) BatchCheck(ctx context.Context, r BatchRequest) (BatchAnswer, error) {
	parts, err := batchParts(r.Questions)
	if err != nil || len(parts) == 0 {
		return BatchAnswer{}, err
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	ask := func(items []*pb.BatchCheckItem, offset int, consistency Consistency) (BatchAnswer, error) {
		reply, err := c.read(ctx, c.questionPolicy(consistency), pb.PermissionService_BatchCheck_FullMethodName, &pb.BatchCheckRequest{
			Tenant: c.tenant(r.Tenant), Items: items, Consistency: consistency.message(),
			ContextualTuples: tuplepb.Tuples(r.Contextual), ContextualOnly: r.ContextualOnly,
		}, new(pb.BatchCheckResponse))
		if err != nil {
			return BatchAnswer{}, err
		}
		return batchFrom(reply.(*pb.BatchCheckResponse), offset, len(items))
	}
	var answer BatchAnswer
	err = c.withWriteToken(r.Tenant, r.Consistency, func(consistency Consistency) (_ string, err error) {
		answer, err = ask(parts[0], 0, consistency)
		return answer.Token, err
	})
	if err != nil {
		return BatchAnswer{}, err
	}
	for _, items := range parts[1:] {
		more, err := ask(items, len(answer.Results), Exactly(answer.Token))
		if err != nil {
			return BatchAnswer{}, err
		}
		answer.Results = append(answer.Results, more.Results...)
	}
	return answer, nil
}

// batchParts encodes questions, and splits them into the items of one request each.
func batchParts(questions []Question) (parts [][]*pb.BatchCheckItem, err error) {
	items := make([]*pb.BatchCheckItem, len(questions))
	start, size := 0, 0
	for i, q := range questions {
		contextJSON, err := contextText("items.context_json", q.Context)
		if err != nil {
			return nil, err
		}
		items[i] = &pb.BatchCheckItem{Object: tuplepb.Object(q.Object), Permission: q.Permission, Subject: tuplepb.Subject(q.Subject), ContextJson: contextJSON}
		size += items[i].SizeVT()
		if i+1-start == maxBatchQuestions || size >= maxBatchBytes || i+1 == len(items) {
			parts = append(parts, items[start:i+1])
			start, size = i+1, 0
		}
	}
	return parts, nil
}

// batchFrom translates the response to a part of a batch. offset is the index of its first question.
func batchFrom(p *pb.BatchCheckResponse, offset, questions int) (BatchAnswer, error) {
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
			e := itemError(r.GetError())
			e.Field = strings.Replace(e.Field, fmt.Sprintf("items[%d]", i), fmt.Sprintf("items[%d]", offset+i), 1)
			result.Err = e
		case result.Decision == NoDecision:
			result.Err = NoDecision.requireKnown()
		}
		a.Results[i] = result
	}
	return a, nil
}
