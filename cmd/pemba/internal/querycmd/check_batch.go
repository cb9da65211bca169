package querycmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// MaxBatchCheck is the largest number of checks that the server accepts in one batch.
const MaxBatchCheck = 1000

// checkLines implements "pemba check -". It reads one check per line from standard input, and evaluates all
// of them at the same revision.
func checkLines(ctx context.Context, env *cli.Env, s *cli.Servers, o *checkOptions) error {
	consistency, contextual, err := o.messages()
	if err != nil {
		return err
	}
	b := &batchCheck{env: env, servers: s, consistency: consistency, contextual: contextual, allAllowed: true}
	for in, err := range cli.Lines(ctx, env.In) {
		if err != nil {
			return err
		}
		if err := b.add(ctx, in, o.context); err != nil {
			return err
		}
	}
	if err := b.flush(ctx); err != nil {
		return err
	}
	// No batch was sent, so the input was empty. Fail, because exit status 0 would mean "allowed".
	if !b.pinned {
		return errors.New("standard input has no query; expected lines such as doc:readme view user:ann")
	}
	if !b.allAllowed {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}

// A batchCheck collects checks and sends them in batches, one batch at a time.
type batchCheck struct {
	env        *cli.Env
	servers    *cli.Servers
	contextual []*pb.Tuple

	// consistency is the consistency requirement for the next batch. Once the first batch returns, it is
	// fixed to that batch's revision and the pinned field is set.
	consistency *pb.Consistency
	pinned      bool

	// items holds the unsent checks, and inputs holds their corresponding input lines.
	items  []*pb.BatchCheckItem
	inputs []cli.Input

	// allAllowed is set as long as every decision has been "allowed".
	allAllowed bool
}

// add adds a check to the batch, and sends the batch if it is full.
func (b *batchCheck) add(ctx context.Context, in cli.Input, caveatContext string) error {
	item, err := batchItem(in.Text, caveatContext)
	if err != nil {
		return in.WrapError(err)
	}
	b.items = append(b.items, item)
	b.inputs = append(b.inputs, in)
	if len(b.items) < MaxBatchCheck {
		return nil
	}
	return b.flush(ctx)
}

func batchItem(line, caveatContext string) (*pb.BatchCheckItem, error) {
	q, err := decisionlog.ParseQuery(line)
	if err != nil {
		return nil, err
	}
	return &pb.BatchCheckItem{
		Object:      tuplepb.Object(q.Object),
		Permission:  q.Relation,
		Subject:     tuplepb.Subject(q.Subject),
		ContextJson: caveatContext,
	}, nil
}

// flush sends the batch and prints the decision for each check. It stops with an error at the first check
// that could not be evaluated.
func (b *batchCheck) flush(ctx context.Context) error {
	if len(b.items) == 0 {
		return nil
	}
	request := &pb.BatchCheckRequest{Tenant: b.env.Tenant, Items: b.items, ContextualTuples: b.contextual, Consistency: b.consistency}
	reply, err := pb.NewPermissionServiceClient(b.servers).BatchCheck(ctx, request)
	if err != nil {
		return err
	}
	for i, r := range reply.GetResults() {
		check := itemKey(b.items[i])
		if e := r.GetError(); e != nil {
			return b.inputs[i].WrapError(fmt.Errorf("%s: %s", check, itemError(e)))
		}
		if err := printBatchResult(b.env.IO, check, r); err != nil {
			return err
		}
		b.allAllowed = b.allAllowed && r.GetDecision() == pb.Decision_DECISION_ALLOWED
	}
	if !b.pinned {
		b.consistency = cli.Exactly(reply.GetConsistencyToken())
		b.pinned = true
	}
	b.items = b.items[:0]
	b.inputs = b.inputs[:0]
	return nil
}

func printBatchResult(stdio *cli.IO, q tuple.Key, r *pb.BatchCheckResult) error {
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, batchResultJSON{q.Object.String(), q.Relation, q.Subject.String(), jsonDecision(r)})
	}
	return cli.Println(stdio.Data(), q.Object, " ", q.Relation, " ", q.Subject, ": ", decisionText(r.GetDecision(), r.GetMissingContext()))
}
