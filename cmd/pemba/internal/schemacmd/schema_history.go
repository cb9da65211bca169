package schemacmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph/constraint"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
)

func newSchemaHistoryCommand(env *cli.Env) *cobra.Command {
	flags := &cli.ConsistencyFlags{}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "history",
		Short: "List the tenant's last 20 schemas",
		Long: `List the tenant's last 20 schemas, newest first, with their number, time, author and what they
changed. Authors are shown only with the audit scope. Writing the text that is already current
adds no version. "pemba schema read --version N" prints a version, and "pemba schema rollback N"
writes it again.`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		return s.WrapError(schemaHistory(ctx, env, s, flags))
	})
	flags.Add(cmd)
	return cmd
}

// A schemaVersion is a line of the output of "pemba schema history".
type schemaVersion struct {
	Version uint64    `json:"version"`
	Time    time.Time `json:"write_time"`
	Author  string    `json:"author,omitempty"`
	Bytes   int64     `json:"size_bytes"`
	// Changes holds descriptions such as "wider doc#view". It is nil if the previous version is no longer
	// available.
	Changes []string `json:"changes"`
}

func schemaHistory(ctx context.Context, env *cli.Env, s *cli.Servers, flags *cli.ConsistencyFlags) error {
	consistency, err := flags.Message()
	if err != nil {
		return err
	}

	request := &pb.ListSchemaVersionsRequest{Tenant: env.Tenant, Consistency: consistency}
	history, err := pb.NewSchemaServiceClient(s).ListSchemaVersions(ctx, request)
	if err != nil {
		return err
	}
	if len(history.GetVersions()) == 0 {
		fmt.Fprintln(env.Err, "note: the history is empty, because the tenant has no schema or is an OpenFGA store")
		return nil
	}

	// Start at the oldest version, so that each one can be compared with its predecessor.
	var versions []schemaVersion
	previous, previousConstraints := &schema.Schema{}, constraint.Set{}
	for _, v := range slices.Backward(history.GetVersions()) {
		request := client.ReadSchemaRequest{Version: v.GetVersion(), Consistency: client.Exactly(history.GetConsistencyToken())}
		current, constraints, err := readParsedSchema(ctx, s, request)
		if err != nil {
			return fmt.Errorf("read version %d: %w", v.GetVersion(), err)
		}

		version := schemaVersion{Version: v.GetVersion(), Time: v.GetWriteTime().AsTime(), Author: v.GetAuthor(), Bytes: v.GetSizeBytes()}
		if len(versions) > 0 || v.GetVersion() == 1 {
			version.Changes, err = changeTexts(ctx, previous, current)
			if err != nil {
				return err
			}
			if !constraints.Equal(previousConstraints) {
				// Put this change first, because the table shows only the first few.
				version.Changes = slices.Insert(version.Changes, 0, "changed constraints")
			}
		}

		versions = append(versions, version)
		previous, previousConstraints = current, constraints
	}

	slices.Reverse(versions)
	return printSchemaVersions(env.IO, versions)
}

func readParsedSchema(ctx context.Context, s *cli.Servers, request client.ReadSchemaRequest) (*schema.Schema, constraint.Set, error) {
	stored, err := s.ReadSchema(ctx, request)
	if err != nil {
		return nil, constraint.Set{}, err
	}
	parsed, err := schema.Parse(stored.Text)
	if err != nil {
		return nil, constraint.Set{}, err
	}
	_, err = schema.Validate(parsed)
	return parsed, cli.ConstraintSet(stored.Constraints), err
}

// changeTexts describes the differences between two schemas, such as "wider doc#view". It lists the effects
// on existing types, relations and permissions first, followed by additions and caveat changes. On success,
// the result is never nil.
func changeTexts(ctx context.Context, old, new *schema.Schema) ([]string, error) {
	changes, err := schema.Diff(ctx.Err, old, new)
	if err != nil {
		return nil, err
	}
	texts := []string{}
	for _, e := range schema.Summarize(old, new, changes) {
		texts = append(texts, fmt.Sprintf("%v %s", e.Kind, e.Target()))
	}
	for _, c := range changes {
		switch {
		case c.Decl == schema.DeclCaveat:
			texts = append(texts, fmt.Sprintf("%v caveat %s", c.Kind, c.Name))
		case c.Kind == schema.Added:
			texts = append(texts, "added "+schema.Effect{Type: c.Type, Name: c.Name}.Target())
		}
	}
	return texts, nil
}

func printSchemaVersions(stdio *cli.IO, versions []schemaVersion) error {
	if stdio.JSON {
		for _, v := range versions {
			if err := cli.PrintJSON(stdio.Out, v); err != nil {
				return err
			}
		}
		return nil
	}
	table := cli.Table{Header: []string{"VERSION", "TIME", "AUTHOR", "CHANGES"}}
	for _, v := range versions {
		table.Add(v.Version, v.Time.Format(time.RFC3339), cmp.Or(v.Author, "-"), v.changesCell())
	}
	return table.Print(stdio.Out)
}

// changesCell returns the first few changes of v, for a table.
func (v *schemaVersion) changesCell() string {
	const maxChanges = 6
	switch {
	case v.Changes == nil:
		return "unknown; the previous version is no longer kept"
	case len(v.Changes) == 0:
		return "none"
	case len(v.Changes) > maxChanges:
		return fmt.Sprintf("%s and %d more", strings.Join(v.Changes[:maxChanges], ", "), len(v.Changes)-maxChanges)
	}
	return strings.Join(v.Changes, ", ")
}
