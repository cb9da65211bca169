package dbsync

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/internal/pgconnect"
)

// Findings lists the problems that Check found.
type Findings struct {
	// Faults describes the serious problems. They would make a follower hold back grants, or rescan a whole
	// relation over and over.
	Faults []string
	// Warnings describes likely errors in the queries and in the database's standby settings.
	Warnings []string
}

// Check validates a sync file against the database. It verifies the queries, tables and triggers as a
// follower would, runs each query once, and compares the file with the definition stored in the database. It
// changes nothing, and does not connect to pemba.
func Check(ctx context.Context, file *syncfile.File, database pgconnect.Config) (Findings, error) {
	database.AcceptsStandby = true
	db, err := postgres.New(database, file.Name)
	if err != nil {
		return Findings{}, err
	}
	defer db.Close()
	db.Use(file)

	var found Findings
	found.Warnings, err = db.StandbyWarnings(ctx)
	if errors.As(err, new(*postgres.SetupError)) && db.IsConnected(ctx) {
		found.Warnings = []string{err.Error()}
	} else if err != nil {
		return Findings{}, err
	}

	if _, err := db.Source(ctx); errors.As(err, new(*postgres.SetupError)) {
		found.Faults = append(found.Faults, err.Error())
	} else if err != nil {
		return Findings{}, err
	}

	for _, relation := range file.Relations {
		// Each relation gets its own snapshot, because a failed query aborts the snapshot's transaction.
		snapshot, err := db.Snapshot(ctx)
		if err != nil {
			return Findings{}, err
		}
		report := snapshot.Reports[relation.Shape]
		queryErr := snapshot.Rows(ctx, relation.Shape, postgres.Keys{IsAll: true}, func(postgres.Row) {})
		snapshot.Close()

		for _, fault := range []error{queryErr, report.KeyErr, report.TriggerErr} {
			if fault != nil {
				found.Faults = append(found.Faults, fault.Error())
			}
		}
		found.Warnings = append(found.Warnings, report.Warnings...)
	}

	stored, err := db.Definition(ctx)
	switch {
	case errors.As(err, new(*postgres.SetupError)):
		found.Faults = append(found.Faults, err.Error())
	case err != nil:
		return Findings{}, err
	case strings.ReplaceAll(stored.Text, "\r", "") != strings.ReplaceAll(file.Text, "\r", ""):
		found.Faults = append(found.Faults, fmt.Sprintf(`%s: the database has another version of this file; apply the output of "pemba sync sql"`, file.Path))
	}
	return found, nil
}
