package querycmd

import (
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A checkResult is the response to a single check, or one result of a batch check.
type checkResult interface {
	GetDecision() pb.Decision
	GetMissingContext() []string
	GetCost() *pb.Cost
}

// A decisionJSON is the result of a check in the output of --json.
type decisionJSON struct {
	Decision string   `json:"decision"`
	Missing  []string `json:"missing_context,omitempty"`
	Steps    int32    `json:"steps"`
	Reads    int32    `json:"reads"`
	Token    string   `json:"consistency_token,omitempty"`
	Time     string   `json:"decision_time,omitempty"`
}

// A batchResultJSON is one check of a batch, together with its result, in the output of --json.
type batchResultJSON struct {
	Object     string `json:"object"`
	Permission string `json:"permission"`
	Subject    string `json:"subject"`
	decisionJSON
}

func jsonDecision(result checkResult) decisionJSON {
	j := decisionJSON{
		Decision: cli.DecisionName(result.GetDecision()),
		Missing:  result.GetMissingContext(),
		Steps:    result.GetCost().GetSteps(),
		Reads:    result.GetCost().GetReads(),
	}
	// Add the token and the time if they are available. Individual batch results do not have them.
	if r, ok := result.(interface {
		GetConsistencyToken() string
		GetDecisionTime() *timestamppb.Timestamp
	}); ok {
		j.Token = r.GetConsistencyToken()
		j.Time = r.GetDecisionTime().AsTime().Format(time.RFC3339Nano)
	}
	return j
}

// decisionText formats a decision. For a conditional decision, it also lists the missing context parameters.
func decisionText(d pb.Decision, missing []string) cli.Text {
	name := cli.OutcomeText(cli.DecisionName(d))
	if d == pb.Decision_DECISION_CONDITIONAL && len(missing) > 0 {
		return cli.Join(name, ": missing context ", strings.Join(missing, ", "))
	}
	return name
}

func itemKey(i *pb.BatchCheckItem) tuple.Key {
	return tuplepb.From(&pb.Tuple{Object: i.GetObject(), Relation: i.GetPermission(), Subject: i.GetSubject()}).Key()
}

// itemError formats the error of one item in a response as one line, with the server's advice.
func itemError(e *pb.Error) string { return withFix(e.GetMessage(), e.GetFix()) }

// withFix appends the suggested fix to an error message, unless the message already contains it. The result
// is one line.
func withFix(message, fix string) string {
	if !strings.Contains(message, fix) {
		message += "; " + fix
	}
	return cli.OneLine(message)
}
