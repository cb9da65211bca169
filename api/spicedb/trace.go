package spicedb

import (
	"context"
	"math"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
)

// traceBatch evaluates the checks in r and returns a debug trace for each check that did not fail. The traces
// total at most about maxBytes. Each trace is limited to the remaining bytes divided by the number of
// remaining traces.
func (s *permissionServer) traceBatch(
	ctx context.Context, tenantName string, r authz.BatchRequest, maxBytes int,
) (authz.BatchResult, []*v1.DebugInformation, error) {
	// overhead is the size of a result in a bulk response, without its trace.
	const overhead = 32
	traces := make([]*v1.DebugInformation, len(r.Queries))
	batch, err := s.service.TraceBatch(ctx, tenantName, r, func(traced authz.Trace) {
		i := traced.Index
		t := tracer{schema: traced.Schema, subject: protoSubject(r.Queries[i].Subject), bytesLeft: maxBytes/(len(traces)-i) - overhead}
		traces[i] = &v1.DebugInformation{Check: t.trace(traced.Root, 1)}
		if traced.Result.Until != math.MaxInt64 {
			traces[i].Check.OptionalExpiresAt = timestamppb.New(unixnano.Time(traced.Result.Until))
		}
		if len(traced.Source) <= t.bytesLeft {
			traces[i].SchemaUsed = traced.Source
		}
		maxBytes -= proto.Size(traces[i]) + overhead
	})
	return batch, traces, err
}

// A tracer converts the explanation of a check to a SpiceDB debug trace. The trace keeps only the steps
// for relations and permissions, and omits the steps for operators and tuples.
type tracer struct {
	schema    *schema.Schema
	subject   *v1.SubjectReference
	bytesLeft int
}

var traceResults = [...]v1.CheckDebugTrace_Permissionship{
	authz.OutcomeDenied:      v1.CheckDebugTrace_PERMISSIONSHIP_NO_PERMISSION,
	authz.OutcomeConditional: v1.CheckDebugTrace_PERMISSIONSHIP_CONDITIONAL_PERMISSION,
	authz.OutcomeAllowed:     v1.CheckDebugTrace_PERMISSIONSHIP_HAS_PERMISSION,
}

// trace converts the step for a relation or permission. It includes as many descendants as the depth and size
// limits allow.
func (t *tracer) trace(s *authz.Step, level int) *v1.CheckDebugTrace {
	out := &v1.CheckDebugTrace{
		Resource:       protoObject(s.Object),
		Permission:     s.Relation,
		PermissionType: v1.CheckDebugTrace_PERMISSION_TYPE_RELATION,
		Subject:        t.subject,
		Result:         traceResults[s.Outcome],
		Resolution:     &v1.CheckDebugTrace_WasCachedResult{},
	}
	if t.schema.Definition(s.Object.Type).Relation(s.Relation).IsPermission() {
		out.PermissionType = v1.CheckDebugTrace_PERMISSION_TYPE_PERMISSION
	}
	out.CaveatEvaluationInfo = caveatInfo(s, t.bytesLeft)

	const nesting = 12 // bytes for the tags and lengths that embed the step in its parent
	t.bytesLeft -= proto.Size(out) + nesting

	children := subproblems(nil, s)
	if len(children) == 0 && s.Kind != authz.StepSkipped && s.Kind != authz.StepCycle {
		// Leave the list of subproblems unset. The zed tool then shows the subject below an allowed step.
		return out
	}

	problems := &v1.CheckDebugTrace_SubProblems{}
	out.Resolution = &v1.CheckDebugTrace_SubProblems_{SubProblems: problems}
	for _, step := range children {
		neededBytes := proto.Size(t.subject) + len(step.Object.Type) + len(step.Object.ID) + maxStepBytes
		if level == maxLevels || t.bytesLeft < neededBytes {
			break
		}
		problems.Traces = append(problems.Traces, t.trace(step, level+1))
	}
	return out
}

// maxStepBytes is the usual size of a step without its object, subject and caveat.
const maxStepBytes = 128

// subproblems finds the nearest relation and permission steps below s, and appends them to the given slice.
// It skips steps that were not evaluated.
func subproblems(found []*authz.Step, s *authz.Step) []*authz.Step {
	for _, child := range s.Children {
		if child.Relation == "" {
			found = subproblems(found, child)
		} else if child.Outcome != authz.OutcomeSkipped {
			found = append(found, child)
		}
	}
	return found
}

var caveatResults = [...]v1.CaveatEvalInfo_Result{
	authz.OutcomeDenied:      v1.CaveatEvalInfo_RESULT_FALSE,
	authz.OutcomeConditional: v1.CaveatEvalInfo_RESULT_MISSING_SOME_CONTEXT,
	authz.OutcomeAllowed:     v1.CaveatEvalInfo_RESULT_TRUE,
}

// caveatInfo describes the caveat that explains the outcome of s, or returns nil if there is no such
// caveat. For a conditional step it never returns nil, because the zed tool would crash. If the
// description exceeds maxBytes, the caveat's expression and context are omitted.
func caveatInfo(s *authz.Step, maxBytes int) *v1.CaveatEvalInfo {
	info := &v1.CaveatEvalInfo{Result: caveatResults[s.Outcome]}
	c := findCaveat(s, s.Outcome)
	if s.Outcome == authz.OutcomeConditional {
		info.PartialCaveatInfo = &v1.PartialCaveatInfo{MissingRequiredContext: s.Missing}
	} else if c == nil {
		return nil
	}
	if c == nil {
		return info
	}
	info.CaveatName = c.Name
	info.Expression = c.Expression
	info.Context = protoStruct(c.Context)
	for name, value := range info.Context.GetFields() {
		// Omit deeply nested values, because clients accept only 100 levels of nested messages. A deep trace
		// already uses most of them, and each level of a value adds up to three more.
		const maxDepth = 3
		if depthOf(value) > maxDepth {
			info.Context.Fields[name] = structpb.NewStringValue("(nested too deeply)")
		}
	}
	if proto.Size(info) > maxBytes {
		info.Expression = ""
		info.Context = nil
	}
	return info
}

// findCaveat searches the tuples of s for a caveat with the given outcome, and returns the first match or
// nil. For a conditional outcome, it also searches nested relations and permissions.
func findCaveat(s *authz.Step, outcome authz.Outcome) *authz.CaveatUse {
	for _, child := range s.Children {
		if child.Caveat != nil && child.Caveat.Outcome == outcome && child.Outcome == outcome {
			return child.Caveat
		}
		if child.Outcome == outcome && (child.Relation == "" || outcome == authz.OutcomeConditional) {
			if c := findCaveat(child, outcome); c != nil {
				return c
			}
		}
	}
	return nil
}
