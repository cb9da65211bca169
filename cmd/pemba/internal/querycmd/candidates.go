package querycmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// defaultCandidates is the default of --limit with --through.
const defaultCandidates = 10_000

// A candidateJSON is a candidate in the output of --json. It has either Object, or Relation and Subject.
type candidateJSON struct {
	Object   string `json:"object,omitempty"`
	Relation string `json:"relation,omitempty"`
	Subject  string `json:"subject,omitempty"`
}

// listCandidates implements "pemba list objects --through". It prints the candidates only once it has
// all of them, because an incomplete filter would hide permitted objects.
func listCandidates(ctx context.Context, env *cli.Env, s *cli.Servers, r client.ListObjectsRequest, through []string) error {
	if r.IDPrefix != "" {
		return errors.New("--through excludes --prefix, because the database selects the rows")
	}
	request := client.CandidatesRequest{
		Type: r.Type, Permission: r.Permission, Subject: r.Subject, Through: through,
		Context: r.Context, Contextual: r.Contextual, Consistency: r.Consistency, Limit: cmp.Or(r.Limit, defaultCandidates),
	}
	candidates, err := s.ListCandidates(ctx, request)
	if err != nil {
		return s.WrapError(err)
	}
	if candidates.TooMany {
		return fmt.Errorf("too many candidates: there are more than %d; "+
			"raise --limit, name more relations with --through, or check the rows without a filter", request.Limit)
	}
	var found []candidateJSON
	for _, relation := range slices.Sorted(maps.Keys(candidates.Subjects)) {
		for _, subject := range candidates.Subjects[relation] {
			found = append(found, candidateJSON{Relation: relation, Subject: subject.String()})
		}
	}
	for _, id := range candidates.IDs {
		found = append(found, candidateJSON{Object: r.Type + ":" + id})
	}
	if !env.JSON {
		var table cli.Table
		for _, c := range found {
			table.Add(cmp.Or(c.Relation, "id"), cmp.Or(c.Subject, c.Object))
		}
		return table.Print(env.Data())
	}
	out := bufio.NewWriter(env.Out)
	for _, c := range found {
		if err := cli.PrintJSON(out, c); err != nil {
			return err
		}
	}
	return errors.Join(cli.PrintJSON(out, listSummary{Results: len(found), Token: candidates.Token}), out.Flush())
}
