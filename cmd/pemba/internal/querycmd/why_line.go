package querycmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// recordedCheck parses a line of a decision log, and fails unless it is a check that can be explained.
// If text is "-", it reads the line from standard input.
func recordedCheck(ctx context.Context, stdio *cli.IO, text string) (decisionlog.Line, error) {
	line, err := cli.ReadDecisionLine(ctx, stdio, text)
	if err != nil {
		return line, err
	}
	failedEarly := line.Token == "" && line.Error != ""
	switch {
	case line.Kind == decisionlog.KindIAM:
		err = errors.New(`this is an IAM query; use "pemba iam why --log-line"`)
	case line.Kind == decisionlog.KindMalformed || failedEarly:
		err = fmt.Errorf("the request failed with %s before anything was decided", cli.OneLine(line.Error))
	case line.Kind != decisionlog.KindCheck:
		err = errors.New("the line is not about a check")
	case line.Token == "" || line.Time.IsZero():
		err = errors.New(`the line needs the fields "consistency_token" and "time"`)
	}
	return line, err
}

// explainLine implements "pemba why --log-line". It explains a logged decision, using the revision and the
// time in the log line. If the line has no caveat context, the flags can supply one.
func (o *whyOptions) explainLine(ctx context.Context, env *cli.Env, servers *cli.Servers) error {
	line, err := recordedCheck(ctx, env.IO, o.line)
	if err != nil {
		return fmt.Errorf("--log-line: %w", err)
	}
	if line.Subject.IsWildcard() && line.Error == "" {
		// OpenFGA's API allows checking a wildcard subject, but pemba's native API does not. A random ID is
		// equivalent, because only wildcard tuples can match it.
		line.Subject.ID = "anybody-" + rand.Text()[:8]
	}

	check := &pb.CheckRequest{
		Tenant:           line.Tenant,
		Object:           tuplepb.Object(line.Object),
		Permission:       line.Permission,
		Subject:          tuplepb.Subject(line.Subject),
		ContextJson:      line.Context,
		ContextualTuples: tuplepb.Tuples(line.Contextual),
		Consistency:      cli.Exactly(line.Token),
	}

	switch hasFlags := o.context != "" || len(o.contextual) > 0; {
	case hasFlags && !line.IsContextOmitted:
		return errors.New("--context and --contextual-tuple are only for lines whose context was left out")
	case hasFlags:
		check.ContextJson = o.context
		check.ContextualTuples, err = o.tuples()
		if err != nil {
			return err
		}
	case line.IsContextOmitted:
		cli.Warnf(env.Err, "the context of the check was not recorded; supply it with --context and --contextual-tuple")
	}

	request := &pb.ExplainRequest{
		Check:           check,
		IncludeRemedies: !o.tree,
		IncludeOrigins:  o.audit,
		DecisionTime:    timestamppb.New(line.Time),
		OpenfgaModelId:  line.Model,
	}
	reply, err := requestExplanation(ctx, env.IO, servers, request)
	switch result := reply.GetResult(); {
	case failover.Reason(err) == apierr.ConsistencyTokenExpired:
		return &cli.HintError{
			Err: fmt.Errorf("the decision of %s is beyond the history retention (--history-retention), so it cannot be explained", line.Time.Format(time.RFC3339)),
			Hint: fmt.Sprintf("the audit trail shows how access has changed: pemba audit --tenant %s --object %s",
				cli.ShellWord(cmp.Or(line.Tenant, authz.DefaultTenant)), cli.ShellWord(line.Object.String())),
		}
	case err != nil:
		return err
	case line.Decision != "" && cli.OutcomeName(result.GetDecision()) != line.Decision:
		cli.Warnf(env.Err, "the recorded decision is %s, so this explanation does not apply to it", cli.OneLine(line.Decision))
	}
	return o.print(env.IO, reply)
}
