// Package dbcheck tests whether pemba nodes can use a PostgreSQL database, and reports what to fix. It does
// not modify the database.
package dbcheck

import (
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/pglog"
)

// commitTimeout is how long a node waits for a commit.
const commitTimeout = 5 * time.Second

// A Level is the severity of a Finding.
type Level string

// These are the levels. Warning means that nodes will work, but the installation is less safe or less
// available than it could be.
const (
	OK      Level = "ok"
	Warning Level = "warning"
	Problem Level = "error"
)

// A Finding is the result of one test.
type Finding struct {
	Level   Level  `json:"severity"`
	Topic   string `json:"topic"`
	Message string `json:"message"`
}

// A checker runs the tests on one connection.
type checker struct {
	at   pglog.Location
	conn *pgconnect.Conn
	// nodes and poolSize determine how many connections the installation needs.
	nodes, poolSize int
	// running counts the pemba nodes that already use this installation. It is set by checkPrivileges.
	running int
	// topic is the name of the current test. It labels the findings that the test reports.
	topic    string
	findings []Finding
}

// Run tests the database for the given number of nodes. It returns an error only if the location is invalid.
func Run(ctx context.Context, at pglog.Location, nodes int) ([]Finding, error) {
	connector, err := at.Connector(nil)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	conn, err := connector.Connect(ctx, nil)
	if err != nil {
		return []Finding{{Problem, "server", "cannot connect to a primary that accepts writes; check the URL and pg_hba.conf: " + pgconnect.OneLine(err)}}, nil
	}
	defer conn.Close()
	c := &checker{at: at, conn: conn, nodes: nodes, poolSize: connector.PoolSize()}
	// checkStandbys must run last. If its test commit times out, the connection is closed.
	for _, test := range []struct {
		topic string
		run   func(context.Context) error
	}{{"server", c.checkServer}, {"privileges", c.checkPrivileges}, {"connections", c.checkConnections}, {"standbys", c.checkStandbys}} {
		c.topic = test.topic
		if err := test.run(ctx); err != nil {
			c.report(Problem, "%v", err)
		}
	}
	return c.findings, nil
}

func (c *checker) report(level Level, format string, args ...any) {
	c.findings = append(c.findings, Finding{level, c.topic, fmt.Sprintf(format, args...)})
}

func (c *checker) checkServer(ctx context.Context) error {
	if _, err := pglog.CheckSettings(ctx, c.conn); err != nil {
		return err
	}
	var version, disabled string
	err := c.conn.QueryRow(ctx, `SELECT current_setting('server_version'), coalesce(string_agg(name, ' and '), '')
		FROM pg_settings WHERE name IN ('fsync', 'autovacuum') AND setting = 'off'`).Scan(&version, &disabled)
	if err != nil {
		return fmt.Errorf("read the settings: %w", err)
	}
	c.report(OK, "PostgreSQL %s accepts writes", version)
	if disabled != "" {
		c.report(Warning, "turn on %s, unless your provider replaces that setting with its own mechanism", disabled)
	}
	return nil
}

// checkPrivileges creates the missing tables as a node would, inspects them, and rolls everything back.
func (c *checker) checkPrivileges(ctx context.Context) error {
	defer func() { _, _ = c.conn.Exec(ctx, "ROLLBACK") }() // If this fails, closing the connection rolls back.
	schema := c.at.SchemaName()
	if err := c.conn.PgConn().Exec(ctx, "BEGIN; "+c.at.CreateSQL()+"; RESET ROLE").Close(); err != nil {
		return fmt.Errorf("cannot create the tables: %w; run CREATE SCHEMA %s AUTHORIZATION OWNER and GRANT OWNER TO %s, with a role of your choice as OWNER",
			err, schema, c.conn.Config().User)
	}

	var owner, deniedFunctions, writers, openSchemas string
	var isMember, canLogIn bool
	err := c.conn.QueryRow(ctx, privilegesSQL, schema, c.at.CreateSQL()).Scan(&owner, &isMember, &canLogIn, &deniedFunctions, &writers, &openSchemas)
	switch {
	case err != nil:
		return fmt.Errorf("read the privileges: %w", err)
	case !isMember:
		return fmt.Errorf("the tables belong to %[1]s, whose privileges the login does not inherit; run GRANT %[1]s TO %[2]s, or choose another --database-schema",
			owner, c.conn.Config().User)
	case deniedFunctions != "":
		return fmt.Errorf("nodes need functions that the login may not call; run GRANT EXECUTE ON FUNCTION %s TO %s", deniedFunctions, owner)
	}

	var version int
	if err := c.conn.QueryRow(ctx, "SELECT version FROM "+schema+".format").Scan(&version); err != nil {
		return fmt.Errorf("read the version of the tables: %w", err)
	}
	if err := pglog.Formats.Check(version); err != nil {
		return fmt.Errorf("the tables in the schema %s cannot be used: %w", schema, err)
	}

	// A hosting provider may block a function even though the login has the privilege to call it, so try
	// calling the functions.
	if _, err := c.conn.Exec(ctx, fmt.Sprintf("SELECT pg_current_xact_id(), %[1]s.changed_tenants((%[1]s.changed_tenants('')).until)", schema)); err != nil {
		return fmt.Errorf("the server rejects a function that nodes need: %w", err)
	}

	err = c.conn.QueryRow(ctx, "SELECT count(*) FROM "+schema+".nodes WHERE is_running AND seen > now() - interval '15 seconds'").Scan(&c.running)
	if err != nil {
		return fmt.Errorf("count the running nodes: %w", err)
	}

	c.report(OK, "nodes can keep their tables in the schema %s, with the owner %s", schema, owner)
	if canLogIn {
		c.report(Warning, "the owner %s is a login, which cannot be replaced while it owns the tables; use a role with NOLOGIN, and grant it to the logins", owner)
	}
	if writers != "" {
		c.report(Warning, "whoever can change the tables can grant any permission; revoke the privileges and default privileges of %s in the schema %s",
			writers, schema)
	}
	if openSchemas != "" {
		c.report(Warning, "every role can create functions in %s, which nodes might call instead of built-in ones; run ALTER ROLE %s SET search_path = ''",
			openSchemas, c.conn.Config().User)
	}
	return nil
}

// privilegesSQL queries the owner and the privileges of pemba's tables in schema $1. It also finds built-in
// functions that pemba needs but the login may not call. To do so, it searches $2, the SQL that creates
// pemba's tables and functions.
const privilegesSQL = `SELECT t.relowner::regrole::text, pg_has_role(t.relowner, 'USAGE'), (SELECT rolcanlogin FROM pg_roles WHERE oid = t.relowner),
	(SELECT coalesce(string_agg(f.oid::regprocedure::text, ', '), '') FROM pg_proc AS f
		WHERE f.pronamespace = 'pg_catalog'::regnamespace AND NOT has_function_privilege(f.oid, 'EXECUTE') AND strpos($2, f.proname || '(') > 0),
	(SELECT coalesce(string_agg(DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, ', '), '')
		FROM (SELECT relacl FROM pg_class WHERE relnamespace = s.oid UNION ALL SELECT s.nspacl) AS lists (list), aclexplode(list)
		WHERE grantee NOT IN (t.relowner, s.nspowner) AND privilege_type NOT IN ('SELECT', 'USAGE')),
	(SELECT coalesce(string_agg(name, ', '), '') FROM unnest(current_schemas(false)::text[]) AS name WHERE has_schema_privilege('public', name, 'CREATE'))
FROM pg_namespace AS s JOIN pg_class AS t ON t.relnamespace = s.oid AND t.relname = 'format' WHERE s.nspname = $1`

// capacitySQL finds the tightest connection limit that applies to pemba. It returns the limit's name, the
// number of connections not taken by other clients, and the session's backend PID.
//
// Connections from different pemba installations look alike. The query assumes that up to $1 of them belong
// to this installation, and counts the rest as other clients.
const capacitySQL = `WITH sessions AS (SELECT * FROM pg_stat_activity WHERE datid IS NOT NULL AND usesysid IS NOT NULL AND pid <> pg_backend_pid()),
others AS (SELECT * FROM sessions WHERE pid NOT IN (
	SELECT pid FROM sessions WHERE (application_name, datname) = (current_setting('application_name'), current_database())
	ORDER BY usename <> session_user LIMIT $1))
SELECT name, greatest(maximum - used, 0), pg_backend_pid() FROM (VALUES
	('max_connections', current_setting('max_connections')::integer - current_setting('superuser_reserved_connections')::integer
		- coalesce(current_setting('reserved_connections', true)::integer, 0), (SELECT count(*) FROM others)),
	('the CONNECTION LIMIT of the login', (SELECT rolconnlimit FROM pg_roles WHERE rolname = session_user),
		(SELECT count(*) FROM others WHERE usename = session_user)),
	('the CONNECTION LIMIT of the database', (SELECT datconnlimit FROM pg_database WHERE datname = current_database()),
		(SELECT count(*) FROM others WHERE datname = current_database()))
) AS limits (name, maximum, used) WHERE maximum >= 0 ORDER BY 2 LIMIT 1`

func (c *checker) checkConnections(ctx context.Context) error {
	var limit string
	var capacity, process int
	if err := c.conn.QueryRow(ctx, capacitySQL, c.running*c.poolSize).Scan(&limit, &capacity, &process); err != nil {
		return fmt.Errorf("count the connections: %w", err)
	}
	facts := fmt.Sprintf("the nodes keep %d connections (%d each), and %s has capacity for %d", c.nodes*c.poolSize, c.poolSize, limit, capacity)
	switch {
	case capacity >= c.nodes*c.poolSize:
		c.report(OK, "%s", facts)
	case process != int(c.conn.PgConn().PID()):
		// A connection pooler is in use: the PID reported at connection time is not the backend's real PID.
		c.report(Warning, "%s; make sure that the pooler opens no more than that", facts)
	default:
		c.report(Problem, "%s, so a node may get too few or none; raise that limit, lower pool_max_conns in the URL, or use PgBouncer", facts)
	}
	return nil
}

// checkStandbys checks the replication setup. To test that commits complete, it commits a transaction that
// changes no table but must wait for the synchronous standbys.
func (c *checker) checkStandbys(ctx context.Context) error {
	standbys, err := pgconnect.ReadStandbys(ctx, c.conn.PgConn())
	if err != nil {
		return fmt.Errorf("list the standbys: %w", err)
	}
	for _, warning := range standbys.Warnings() {
		c.report(Warning, "%s", warning)
	}
	names := standbys.Setting
	connected := standbys.Synchronous()
	limited, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	began := time.Now()
	_, err = c.conn.Exec(limited, `SELECT pg_logical_emit_message(true, 'pemba', '')`)
	took := time.Since(began).Round(100 * time.Microsecond)
	switch {
	case err != nil && limited.Err() != nil && names != "":
		return fmt.Errorf("no standby has confirmed a commit within %v; start the standbys that synchronous_standby_names = '%s' requires", commitTimeout, names)
	case err != nil:
		return fmt.Errorf("commit a transaction: %w", err)
	case names == "":
		c.report(Warning, "a failover can lose acknowledged writes, unless your provider replicates the storage; %s", standbys.Advice())
	case connected < 2:
		c.report(Warning, "writes stop whenever the only standby is down; add a second one, and list its application_name in synchronous_standby_names")
	}
	c.report(OK, "a commit took %v (synchronous standbys: %d)", took, connected)
	return nil
}
