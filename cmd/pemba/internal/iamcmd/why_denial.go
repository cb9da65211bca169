package iamcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/proto/apierr"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// denialText explains the denial in r, and lists the roles that would allow the request.
func denialText(r *iamv1.ExplainAccessResponse) string {
	switch {
	case r.GetMessage() != "":
		return r.GetMessage() + ", so it cannot use these access bindings:"
	case len(r.GetSuggestedRoles()) == 0:
		return "no access binding grants it"
	}
	lines := []string{"no access binding grants it; the smallest roles that would:"}
	for _, role := range r.GetSuggestedRoles() {
		on := withName(r, resourceText(role.GetResource()))
		lines = append(lines, fmt.Sprintf("  %s on %s; permissions: %d", withName(r, role.GetRoleId()), on, role.GetPermissionCount()))
	}
	return strings.Join(lines, "\n")
}

// runWhyLine implements "pemba iam why --log-line". It explains a logged decision, using the revision and the
// time in the log line.
func runWhyLine(ctx context.Context, stdio *cli.IO, s *cli.Servers, text string) error {
	line, err := cli.ReadDecisionLine(ctx, stdio, text)
	if err != nil {
		return fmt.Errorf("--log-line: %w", err)
	}
	request, err := whyRequestOf(&line)
	if err != nil {
		return fmt.Errorf("--log-line: %w", err)
	}
	reply, err := newAdmin(s).ExplainAccess(ctx, request)
	if failover.Reason(err) == apierr.ConsistencyTokenExpired {
		return &cli.HintError{
			Err: fmt.Errorf("the decision of %s is beyond the history retention (--history-retention), so it cannot be explained", line.Time.Format(time.RFC3339)),
			Hint: fmt.Sprintf("ask about the present instead: pemba iam why %s %s %s",
				cli.ShellWord(strings.Join(line.Path, ",")), cli.ShellWord(line.Permission), cli.ShellWord(subjectText(request.GetSubject()))),
		}
	}
	if err != nil {
		return err
	}
	if reply.GetAllowed() != (line.Decision == "allowed") {
		printWarnings(stdio, []string{"the recorded decision is " + line.Decision + ", so the access bindings do not explain it; " +
			"the scopes of an API key or a revoked login can also deny a request"})
	}
	return printDecision(stdio, reply, denialText(reply))
}

// whyRequestOf builds an ExplainAccess request from a decision log line.
func whyRequestOf(line *decisionlog.Line) (*iamv1.ExplainAccessRequest, error) {
	switch {
	case line.Kind != decisionlog.KindIAM:
		return nil, errors.New(`this is not an IAM query; use "pemba why --log-line"`)
	case line.Error != "":
		return nil, fmt.Errorf("the request failed with %s before anything was decided", cli.OneLine(line.Error))
	case line.Token == "" || line.Time.IsZero():
		return nil, errors.New(`the line needs the fields "consistency_token" and "time"`)
	}
	var path []*iamv1.Resource
	for _, text := range line.Path {
		kind, id, _ := strings.Cut(text, "/")
		path = append(path, &iamv1.Resource{Kind: kind, Id: id})
	}
	return &iamv1.ExplainAccessRequest{
		Subject:      &iamv1.Subject{Type: line.Subject.Type, Id: line.Subject.ID},
		Permission:   line.Permission,
		Resource:     path[0],
		PastDecision: &iamv1.PastDecision{ConsistencyToken: line.Token, DecisionTime: timestamppb.New(line.Time), Ancestors: path[1:]},
	}, nil
}
