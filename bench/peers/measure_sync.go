package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/results"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

const (
	syncSchema = "definition user {}\ndefinition team {\n  relation member: user\n}\n"
	syncFile   = `name: bench
relations:
  team#member@user:
    query: SELECT team AS object, person AS subject FROM memberships
    tables:
      memberships: {object: team}
`
	// syncTables is the SQL that creates and fills the memberships table. Each team has 100 rows.
	syncTables = `CREATE TABLE memberships (team int, person int, PRIMARY KEY (team, person));
CREATE INDEX ON memberships (person);
INSERT INTO memberships SELECT i / 100, i FROM generate_series(1, %d) i;
CREATE TABLE delays (us float8);
ANALYZE`
	// syncCommits commits one row at a time, and records how long each row takes to reach pemba.
	syncCommits = `DO $$ DECLARE committed timestamptz; BEGIN
  FOR i IN 1..%d LOOP
    INSERT INTO memberships VALUES (i, -i);
    COMMIT;
    committed := clock_timestamp();
    PERFORM pemba_bench.token('1min');
    INSERT INTO delays VALUES (extract(epoch FROM clock_timestamp() - committed) * 1e6);
  END LOOP;
END $$`
	syncPercentiles = "SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY us), percentile_disc(0.99) WITHIN GROUP (ORDER BY us) FROM delays"
)

// measureSync measures how fast "pemba sync follow" copies a table, and how long a later commit takes
// to reach pemba.
func measureSync(ctx context.Context, pub *publisher, section *results.Section) (err error) {
	c := &comparison{options: pub.options}
	defer func() { err = errors.Join(err, c.end(ctx)) }()
	db, _, err := c.startPostgres()
	if err != nil {
		return err
	}
	c.spawned, err = bench.StartNode(ctx, c.spawn)
	if err != nil {
		return err
	}

	dir, err := c.tempDir()
	if err != nil {
		return err
	}
	schema := filepath.Join(dir, "schema.zed")
	file := filepath.Join(dir, "sync.yaml")
	if err := errors.Join(os.WriteFile(schema, []byte(syncSchema), 0o600), os.WriteFile(file, []byte(syncFile), 0o600)); err != nil {
		return err
	}
	if err := pub.command(ctx, c.spawn, "schema", "write", schema, "--addr", c.spawned.Addr).Run(); err != nil {
		return fmt.Errorf("write the schema: %w", err)
	}

	triggers, err := pub.command(ctx, c.spawn, "sync", "sql", file, "--role", "bench").Output()
	if err != nil {
		return fmt.Errorf("generate the triggers: %w", err)
	}
	rows := pub.setting.tuples
	if _, err := db.Query(fmt.Sprintf(syncTables, rows) + ";\n" + string(triggers)); err != nil {
		return err
	}

	follower := pub.command(ctx, c.spawn, "sync", "follow", "bench", "--addr", c.spawned.Addr)
	follower.Env = append(os.Environ(), "PEMBA_SOURCE_DATABASE_URL="+db.URI())
	start := time.Now()
	if err := c.startProcess(follower); err != nil {
		return err
	}
	if _, err := db.Query("SELECT pemba_bench.token('5min')"); err != nil {
		return err
	}
	copyRate := float64(rows) / time.Since(start).Seconds()

	if _, err := db.Query(fmt.Sprintf(syncCommits, pub.setting.commits)); err != nil {
		return err
	}
	percentiles, err := db.Query(syncPercentiles)
	if err != nil {
		return err
	}
	var p50, p99 float64
	if _, err := fmt.Sscanf(percentiles, "%g|%g", &p50, &p99); err != nil {
		return fmt.Errorf("read the delays %q: %w", percentiles, err)
	}

	section.Text = fmt.Sprintf("`pemba sync follow` copies a table of %s rows to one node. Then %d transactions insert one row each, one after another,\n"+
		"and each waits for a token after its commit.\n", numfmt.Thousands(float64(rows)), pub.setting.commits)
	section.Figures = []results.Figure{
		{Name: "rate", Value: roundedCount(copyRate), Meaning: "tuples per second in the initial sync"},
		{Name: "p50", Value: roundedTime(p50), Meaning: "the median time from a commit to its token"},
		{Name: "p99", Value: roundedTime(p99), Meaning: "the p99 of that time"},
	}
	return nil
}
