package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A Check asks whether Subject has Permission on Object. It is the input to [Client.Check], [Client.Decide],
// [Client.BatchCheck], [Client.Explain] and WriteRequest.IfAllowed.
type Check struct {
	// Tenant is the tenant to query. The default is Config.Tenant.
	Tenant string
	Object tuple.Object
	// Permission is the name of a permission or a relation of the object's type.
	Permission string
	Subject    tuple.Subject
	// Context supplies values for the parameters of caveats. It must be encodable as JSON.
	//
	// A float64 of 2^53 or more may be a rounded ID, so only a parameter of type double accepts it. Decode
	// IDs as int64 or json.Number. encoding/json decides how structs and custom marshalers are encoded, so
	// a rounded number inside them is not detected. See [tuple.MarkRounded].
	Context map[string]any
	// ContextualTuples holds tuples that this request treats as if they were stored.
	ContextualTuples []tuple.Tuple
	// ContextualRelations lists relations, as TYPE#RELATION, whose tuples are supplied only by
	// ContextualTuples. Package iamclient uses it for group memberships.
	//
	// The request fails if one of these relations can revoke access, or has a stored tuple for Subject.
	ContextualRelations []string
	// Consistency specifies how recent the data must be. The zero value accepts any revision, unless
	// Config.ReadYourWrites is set.
	Consistency Consistency
}

// A CheckResult holds the decision that [Client.Decide] returns, with its cost and its consistency token.
type CheckResult struct {
	Decision Decision
	// MissingContext names the caveat parameters that the request lacked, if Decision is Conditional.
	MissingContext []string
	// Steps and Reads measure the cost of the check, in evaluation steps and in tuples read.
	Steps int
	Reads int
	// ConsistencyToken identifies the revision at which the check was evaluated.
	ConsistencyToken string
	// DecisionTime is the time that the server used to decide which tuples had expired.
	DecisionTime time.Time
}

// Allowed reports whether the decision is Allowed. It returns false for Conditional.
func (r CheckResult) Allowed() bool { return r.Decision == Allowed }

// A checkMessage holds a request message together with its object and subject, so that they take a single
// allocation.
type checkMessage struct {
	request pb.CheckRequest
	object  pb.Object
	subject pb.Subject
}

func (c *Client) checkMessage(check *Check, consistency Consistency) (*pb.CheckRequest, error) {
	m := &checkMessage{}
	m.object.Type = check.Object.Type
	m.object.Id = check.Object.ID
	m.subject.Type = check.Subject.Type
	m.subject.Id = check.Subject.ID
	m.subject.Relation = check.Subject.Relation
	m.request.Tenant = c.tenant(check.Tenant)
	m.request.Object = &m.object
	m.request.Permission = check.Permission
	m.request.Subject = &m.subject
	m.request.ContextualTuples = tuplepb.Tuples(check.ContextualTuples)
	m.request.ContextualRelations = check.ContextualRelations
	m.request.Consistency = consistency.message()
	var err error
	m.request.ContextJson, err = contextText("context_json", check.Context)
	return &m.request, err
}

// Check reports whether a subject has a permission on an object. It returns false and no error if the
// decision is denied or conditional. A non-nil error is an *Error, and means that no decision was reached.
func (c *Client) Check(ctx context.Context, check Check) (bool, error) {
	result, err := c.Decide(ctx, check)
	return err == nil && result.Allowed(), err
}

// Decide is like [Client.Check], but returns the full result, which distinguishes a conditional decision from
// a denial and includes the consistency token.
func (c *Client) Decide(ctx context.Context, check Check) (CheckResult, error) {
	var who caller
	if c.config.hasCallers() && !c.config.defersKey() {
		var cancel context.CancelFunc
		ctx, cancel = c.withTimeout(ctx)
		defer cancel()
		var err error
		if who, err = c.config.callerOf(ctx); err != nil {
			return CheckResult{}, err
		}
		ctx = context.WithValue(ctx, callerKey{}, who)
	}
	var result CheckResult
	err := c.withWriteToken(check.Tenant, check.Consistency, func(consistency Consistency) (_ string, err error) {
		result, err = c.checkAt(ctx, &check, who, consistency)
		return result.ConsistencyToken, err
	})
	if err != nil {
		return CheckResult{}, err
	}
	return result, nil
}

// checkAt sends a check with the given consistency, merged with concurrent checks if possible.
func (c *Client) checkAt(ctx context.Context, check *Check, who caller, consistency Consistency) (CheckResult, error) {
	contextJSON, err := contextText("context_json", check.Context)
	if err != nil {
		return CheckResult{}, err
	}
	if c.merging && len(who.headers) == 0 && c.isConnected() && mergeable(ctx, check, contextJSON) {
		return c.checkMerged(ctx, check, batchKey{c.tenant(check.Tenant), who.key, consistency}, contextJSON)
	}
	return c.checkUnbatched(ctx, check, consistency)
}

func checkResultFrom(p *pb.CheckResponse) (CheckResult, error) {
	r := CheckResult{
		Decision:         decisionFrom(p.GetDecision()),
		MissingContext:   p.GetMissingContext(),
		Steps:            int(p.GetCost().GetSteps()),
		Reads:            int(p.GetCost().GetReads()),
		ConsistencyToken: p.GetConsistencyToken(),
		DecisionTime:     p.GetDecisionTime().AsTime(),
	}
	return r, r.Decision.requireKnown()
}

// requireKnown returns an error if d is NoDecision. This also catches unrecognized decisions from a newer
// server, which are decoded as NoDecision.
func (d Decision) requireKnown() error {
	if d == NoDecision {
		return newError(ReasonInvalidResponse, "the server's response has a decision that this client does not know", "")
	}
	return nil
}

// A BatchCheckResponse is the result of [Client.BatchCheck]. Results has one element for each check, in the
// same order.
//
// ConsistencyToken identifies the revision that was read. DecisionTime is the time that the server used to
// decide which tuples had expired. If the batch was split into several requests, DecisionTime comes from the
// first request. Both fields are zero for an empty batch.
type BatchCheckResponse struct {
	Results          []BatchCheckResult
	ConsistencyToken string
	DecisionTime     time.Time
}

// A BatchCheckResult is the decision on one check of a batch, or the error that prevented a decision.
type BatchCheckResult struct {
	// Decision is NoDecision if and only if Err is set.
	Decision Decision
	// MissingContext names the caveat parameters that the check lacked, if Decision is Conditional.
	MissingContext []string
	// Steps and Reads measure the cost of the check, in evaluation steps and in tuples read.
	Steps int
	Reads int
	// Err is nil or an *Error.
	Err error
}

// Allowed reports whether the decision is Allowed. It returns false for Conditional and after an error.
func (r BatchCheckResult) Allowed() bool { return r.Err == nil && r.Decision == Allowed }

// maxBatchChecks and maxBatchBytes limit one BatchCheck request. The count is the server's limit. The size is
// chosen to suit nodes with little memory.
const maxBatchChecks, maxBatchBytes = 1000, 512 << 10

// BatchCheck evaluates any number of checks at one revision. All checks must have the same Tenant and
// Consistency. If an individual check fails, its error is in BatchCheckResult.Err and the other checks are
// unaffected. BatchCheck itself returns an *Error only if the batch fails as a whole.
//
// A large batch is split into several requests, which share one timeout. The batch is also split wherever two
// adjacent checks have different contextual tuples, so give all checks the same slice if you can.
func (c *Client) BatchCheck(ctx context.Context, checks []Check) (BatchCheckResponse, error) {
	requests, err := c.splitBatch(checks)
	if err != nil || len(requests) == 0 {
		return BatchCheckResponse{}, err
	}

	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	send := func(request *pb.BatchCheckRequest, offset int, consistency Consistency) (BatchCheckResponse, error) {
		request.Consistency = consistency.message()
		reply, err := c.read(ctx, c.queryPolicy(consistency), pb.PermissionService_BatchCheck_FullMethodName, request, new(pb.BatchCheckResponse))
		if err != nil {
			return BatchCheckResponse{}, err
		}
		return batchFrom(reply.(*pb.BatchCheckResponse), offset, len(request.GetItems()))
	}

	var batch BatchCheckResponse
	err = c.withWriteToken(checks[0].Tenant, checks[0].Consistency, func(consistency Consistency) (_ string, err error) {
		batch, err = send(requests[0], 0, consistency)
		return batch.ConsistencyToken, err
	})
	if err != nil {
		return BatchCheckResponse{}, err
	}

	// The remaining requests run at the revision of the first one.
	for _, request := range requests[1:] {
		more, err := send(request, len(batch.Results), Exactly(batch.ConsistencyToken))
		if err != nil {
			return BatchCheckResponse{}, err
		}
		batch.Results = append(batch.Results, more.Results...)
	}
	return batch, nil
}

// splitBatch encodes checks as one or more BatchCheck requests. The caller must set the consistency of each
// request.
func (c *Client) splitBatch(checks []Check) (requests []*pb.BatchCheckRequest, err error) {
	for i := 1; i < len(checks); i++ {
		if c.tenant(checks[i].Tenant) != c.tenant(checks[0].Tenant) || checks[i].Consistency != checks[0].Consistency {
			return nil, InternalOf(c).MixedBatchError(i)
		}
	}

	items := make([]*pb.BatchCheckItem, len(checks))
	start, size := 0, 0
	for i := range checks {
		check := &checks[i]
		contextJSON, err := contextText("items.context_json", check.Context)
		if err != nil {
			return nil, err
		}
		items[i] = &pb.BatchCheckItem{
			Object:      tuplepb.Object(check.Object),
			Permission:  check.Permission,
			Subject:     tuplepb.Subject(check.Subject),
			ContextJson: contextJSON,
		}

		size += items[i].SizeVT()
		isFull := i+1-start == maxBatchChecks || size >= maxBatchBytes
		if isFull || i+1 == len(checks) || !(Internal{}).HaveSameContextualTuples(check, &checks[i+1]) {
			requests = append(requests, &pb.BatchCheckRequest{
				Tenant:              c.tenant(check.Tenant),
				Items:               items[start : i+1],
				ContextualTuples:    tuplepb.Tuples(check.ContextualTuples),
				ContextualRelations: check.ContextualRelations,
			})
			start, size = i+1, 0
		}
	}
	return requests, nil
}

// MixedBatchError returns the error for a batch whose checks differ in tenant or consistency. The index
// identifies the offending check.
func (Internal) MixedBatchError(index int) error {
	err := errors.New("a batch is evaluated at one revision, so all its checks need the same Tenant and Consistency")
	return invalidField(fmt.Sprintf("items[%d]", index), err)
}

// HaveSameContextualTuples reports whether a and b have equal ContextualTuples and ContextualRelations, so
// that they can be sent in the same BatchCheck request.
func (Internal) HaveSameContextualTuples(a, b *Check) bool {
	x, y := a.ContextualTuples, b.ContextualTuples
	if len(x) != len(y) || !slices.Equal(a.ContextualRelations, b.ContextualRelations) {
		return false
	}
	// The checks in a batch usually share one slice, in which case the elements need not be compared.
	return len(x) == 0 || &x[0] == &y[0] || slices.Equal(x, y)
}

// batchFrom decodes one BatchCheck response. The count is the number of checks in the request, and the offset
// is the position of those checks in the caller's whole batch.
func batchFrom(p *pb.BatchCheckResponse, offset, count int) (BatchCheckResponse, error) {
	a := BatchCheckResponse{ConsistencyToken: p.GetConsistencyToken(), DecisionTime: p.GetDecisionTime().AsTime()}
	if len(p.GetResults()) != count {
		return a, NoDecision.requireKnown()
	}
	a.Results = make([]BatchCheckResult, count)
	for i, r := range p.GetResults() {
		result := BatchCheckResult{
			Decision:       decisionFrom(r.GetDecision()),
			MissingContext: append([]string(nil), r.GetMissingContext()...),
			Steps:          int(r.GetCost().GetSteps()),
			Reads:          int(r.GetCost().GetReads()),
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
