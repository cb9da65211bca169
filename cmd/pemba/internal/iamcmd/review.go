package iamcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newReviewCommand(env *cli.Env) *cobra.Command {
	var maxAge, maxIdle time.Duration
	cmd := &cobra.Command{
		Use:   "review",
		Short: "Find dangerous grants, and keys that are old or unused",
		Long: `Review the security of organizations (by default, all in which you have a role). It lists
service accounts with roles outside their folder and who can act as them, accounts with
scopes, public access bindings, and keys that are old or unused. You must be allowed to
read all accounts, keys and access bindings, for example with the role auditor on the
organization.

The exit code is 0 if it finds nothing, 1 if it finds something, and 2 if the review is
incomplete.`,
		Example: "  pemba iam review acme --max-key-age 4320h",
	}

	cmd.Flags().DurationVar(&maxAge, "max-key-age", iam.DefaultMaxKeyAge, "list keys that were created more than this `DURATION` ago")
	cmd.Flags().DurationVar(&maxIdle, "max-key-idle", iam.DefaultMaxKeyIdle, "list keys that have not been used for this `DURATION`")

	takes := arguments{organizationArg.optional().repeated()}
	return authenticatedCommand(env, takes, cmd, func(ctx context.Context, s *cli.Servers, organizations []string) error {
		if maxAge <= 0 || maxIdle <= 0 {
			return cli.UsageError(cmd, "--max-key-age and --max-key-idle must be greater than 0")
		}

		request := &iamv1.ListFindingsRequest{MaxKeyAge: durationpb.New(maxAge), MaxKeyIdleDuration: durationpb.New(maxIdle)}
		findings, incomplete := readFindings(ctx, s, organizations, request)
		err := printRows(env.IO, "FINDING WHERE DETAILS", func(string) ([]*iamv1.Finding, string, error) { return findings, "", nil }, findingCells)
		switch {
		case incomplete != nil:
			return fmt.Errorf("the review is incomplete: %w", incomplete)
		case err != nil:
			return err
		case len(findings) > 0:
			return cli.ExitStatus(cli.ExitNo)
		case !env.IO.JSON:
			err = cli.Println(env.Out, cli.Good.Text("nothing found"))
		}
		return err
	})
}

// readFindings returns the security findings for the given organization IDs. If the list is empty, it reviews
// every organization in which the caller has a role. It continues after an error in one organization, so it
// may return both findings and an error.
func readFindings(ctx context.Context, s *cli.Servers, organizations []string, request *iamv1.ListFindingsRequest) ([]*iamv1.Finding, error) {
	if len(organizations) == 0 {
		self, err := newAdmin(s).GetCaller(ctx, &iamv1.GetCallerRequest{})
		if err != nil {
			return nil, err
		}
		for _, o := range self.GetOrganizations() {
			organizations = append(organizations, o.GetResource().GetId())
		}
	}
	if len(organizations) == 0 {
		return nil, errors.New("you have no role in any organization; ask for the role auditor on one")
	}

	var all []*iamv1.Finding
	var failures []error
	for _, id := range organizations {
		request.OrganizationId = id
		request.PageToken = ""
		for isFirst := true; isFirst || request.GetPageToken() != ""; isFirst = false {
			page, err := newAdmin(s).ListFindings(ctx, request)
			if err != nil {
				failures = append(failures, err)
				break
			}
			all = append(all, page.GetFindings()...)
			request.PageToken = page.GetNextPageToken()
		}
	}
	return all, errors.Join(failures...)
}

func findingCells(f *iamv1.Finding) []any {
	kind := strings.ReplaceAll(strings.TrimPrefix(f.GetKind().String(), "KIND_"), "_", "-")
	return []any{cli.Caution.Text(strings.ToLower(kind)), pathText(f.GetResourcePath()), f.GetMessage()}
}
