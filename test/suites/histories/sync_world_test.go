//go:build linux && external

package histories

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/pemba-authz/pemba/tuple"
)

const syncSchema = `
definition user {}
definition step {}
definition worker { relation at: step }
definition team { relation member: user }
definition doc {
  relation viewer: user | user:* | team#member
  relation banned: user
  permission view = viewer - banned
}
definition test { relation end: user }
`

// syncWorkers is the number of rows in the table clocks.
const syncWorkers = 5

// syncTables creates the application's tables, whose columns are all integers. Each transaction
// belongs to a worker, and first advances that worker's clock. Triggers record in the table deltas
// which rows it adds and removes, and syncWorker.commit records which transactions it has seen.
const syncTables = `
CREATE TABLE clocks (worker int PRIMARY KEY, step int NOT NULL);
CREATE TABLE users (id int PRIMARY KEY, disabled int NOT NULL);
CREATE TABLE memberships (team_id int, user_id int, PRIMARY KEY (team_id, user_id)) PARTITION BY HASH (team_id);
CREATE TABLE memberships_0 PARTITION OF memberships FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE memberships_1 PARTITION OF memberships FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE docs (id int PRIMARY KEY, team_id int NOT NULL, is_public int NOT NULL);
CREATE TABLE shares (doc_id int NOT NULL, user_id int NOT NULL);
CREATE TABLE bans (doc_id int, user_id int, PRIMARY KEY (doc_id, user_id));
CREATE TABLE settings (allows_public int PRIMARY KEY);
CREATE INDEX ON memberships (user_id);
CREATE INDEX ON shares (doc_id);
CREATE INDEX ON shares (user_id);
INSERT INTO clocks SELECT generate_series(0, 4), 0;

CREATE TABLE deltas (
	worker int DEFAULT current_setting('test.worker')::int, step int DEFAULT current_setting('test.step')::int,
	name text, content int[], count int);
CREATE TABLE commits (seen int[], worker int DEFAULT current_setting('test.worker')::int);

CREATE FUNCTION record_delta() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	IF TG_OP IN ('UPDATE', 'DELETE') THEN
		INSERT INTO deltas (name, content, count) VALUES (TG_ARGV[0], translate(OLD::text, '()', '{}')::int[], -1);
	END IF;
	IF TG_OP IN ('UPDATE', 'INSERT') THEN
		INSERT INTO deltas (name, content, count) VALUES (TG_ARGV[0], translate(NEW::text, '()', '{}')::int[], 1);
	END IF;
	IF TG_OP = 'TRUNCATE' THEN
		EXECUTE format('INSERT INTO deltas (name, content, count) SELECT %L, translate(t::text, ''()'', ''{}'')::int[], -1 FROM %I t',
			TG_ARGV[0], TG_TABLE_NAME);
	END IF;
	RETURN NULL;
END $$;

DO $$
DECLARE t text;
BEGIN
	FOREACH t IN ARRAY '{users,memberships_0,memberships_1,docs,shares,bans,settings}'::text[] LOOP
		EXECUTE format('CREATE TRIGGER record_row AFTER INSERT OR UPDATE OR DELETE ON %I FOR EACH ROW EXECUTE FUNCTION record_delta(%L)',
			t, split_part(t, '_', 1));
		EXECUTE format('CREATE TRIGGER record_truncate BEFORE TRUNCATE ON %I EXECUTE FUNCTION record_delta(%L)', t, split_part(t, '_', 1));
	END LOOP;
END $$;
`

// syncFile is the sync's configuration. It syncs the table clocks like any other table, so the tuples at each
// revision show which transactions the revision should contain.
const syncFile = `
name: test
relations:
  worker#at@step:
    query: SELECT worker AS object, step AS subject FROM clocks
    tables:
      clocks: {object: worker}
  team#member@user:
    query: SELECT m.team_id AS object, m.user_id AS subject FROM memberships m JOIN users u ON u.id = m.user_id WHERE u.disabled = 0
    tables:
      memberships: {object: team_id}
      users: {subject: id}
  doc#viewer@team#member:
    query: SELECT id AS object, team_id AS subject FROM docs
    tables:
      docs: {object: id}
  doc#viewer@user:
    query: |
      SELECT s.doc_id AS object, s.user_id AS subject
      FROM shares s JOIN docs d ON d.id = s.doc_id JOIN users u ON u.id = s.user_id WHERE u.disabled = 0
    tables:
      shares: {subject: user_id}
      docs: {object: id}
      users: {subject: id}
  doc#viewer@user:*:
    query: SELECT id AS object FROM docs WHERE is_public = 1 AND EXISTS (SELECT FROM settings WHERE allows_public = 1)
    tables:
      docs: {object: id}
      settings: all
  doc#banned@user:
    query: SELECT doc_id AS object, user_id AS subject FROM bans
    tables:
      bans: {object: doc_id}
`

// randomStatement returns a random SQL statement. It uses only a few teams, documents and users, so that
// transactions often conflict.
func randomStatement(rng *rand.Rand) string {
	statements := []string{
		"INSERT INTO users VALUES ($user, 0) ON CONFLICT (id) DO UPDATE SET disabled = 1 - users.disabled",
		"INSERT INTO users VALUES ($user, 0) ON CONFLICT (id) DO UPDATE SET disabled = 0",
		"DELETE FROM users WHERE id = $user",
		"INSERT INTO memberships VALUES ($team, $user), ($other, $user) ON CONFLICT DO NOTHING",
		"DELETE FROM memberships WHERE team_id = $team AND user_id = $user",
		"UPDATE memberships SET team_id = $other WHERE team_id = $team AND user_id = $user",
		"INSERT INTO docs VALUES ($doc, $team, $bit) ON CONFLICT (id) DO UPDATE SET team_id = $team, is_public = $bit",
		"INSERT INTO docs VALUES ($other, $team, $bit) ON CONFLICT DO NOTHING",
		"UPDATE docs SET id = $other WHERE id = $doc AND NOT EXISTS (SELECT FROM docs WHERE id = $other)",
		"DELETE FROM docs WHERE id = $doc",
		"INSERT INTO shares VALUES ($doc, $user), ($other, $user)",
		"UPDATE shares SET user_id = $other WHERE doc_id = $doc AND user_id = $user",
		"DELETE FROM shares WHERE ctid IN (SELECT ctid FROM shares WHERE user_id = $user LIMIT 2)",
		"INSERT INTO shares VALUES ($doc, $user); INSERT INTO bans VALUES ($doc, $user) ON CONFLICT DO NOTHING",
		"DELETE FROM bans WHERE doc_id = $doc AND user_id = $user; DELETE FROM shares WHERE doc_id = $doc AND user_id = $user",
		"INSERT INTO settings VALUES (1) ON CONFLICT DO NOTHING; DELETE FROM settings WHERE $bit = 1",
		"SAVEPOINT s; DELETE FROM bans WHERE doc_id = $doc; ROLLBACK TO s",
	}
	number := func(n int) string { return fmt.Sprint(rng.IntN(n)) }
	values := strings.NewReplacer("$user", number(12), "$team", number(5), "$doc", number(8), "$other", number(8), "$bit", number(2))
	return values.Replace(statements[rng.IntN(len(statements))])
}

// randomTruncation returns a statement that empties a table or a partition. Some statements also refill it,
// so that a sync that wrongly sees the table empty produces a state that never existed.
func randomTruncation(rng *rand.Rand) string {
	statements := []string{
		"TRUNCATE memberships",
		"TRUNCATE memberships_1",
		"TRUNCATE shares, bans",
		"TRUNCATE bans; INSERT INTO bans SELECT DISTINCT doc_id, user_id FROM shares",
		"TRUNCATE settings; INSERT INTO settings VALUES (1)",
	}
	return statements[rng.IntN(len(statements))]
}

// A syncClock is a vector clock that holds the number of committed transactions of each worker. It identifies
// a set of transactions.
type syncClock [syncWorkers]int

// includes reports whether c has all transactions of other.
func (c syncClock) includes(other syncClock) bool {
	for worker := range c {
		if c[worker] < other[worker] {
			return false
		}
	}
	return true
}

// A syncRow is a row of one of the application's tables. Unused columns are 0.
type syncRow struct {
	table   string
	columns [3]int
}

// A syncTransaction is what the database has recorded about a committed transaction.
type syncTransaction struct {
	// seen holds the transactions that were visible before the commit, including this one.
	seen syncClock
	// deltas says how many copies of each row the transaction has added, or removed if negative.
	deltas map[syncRow]int
}

// A syncModel computes the tables and the tuples of any snapshot, without the queries of the sync file.
type syncModel struct {
	// transactions[w][s] is the transaction that advanced worker w from step s.
	transactions [syncWorkers][]syncTransaction
	// rows counts the copies of each row after the transactions in clock.
	clock syncClock
	rows  map[syncRow]int
}

// loadSyncModel reads all committed transactions, and returns a model that is at their beginning.
func loadSyncModel(ctx context.Context, conn *pgx.Conn) (*syncModel, error) {
	m := &syncModel{rows: map[syncRow]int{}}
	var worker, step, count int
	var table string
	var numbers []int
	// ForEachRow also returns the error of the query.
	rows, _ := conn.Query(ctx, "SELECT worker, seen FROM commits ORDER BY seen[worker + 1]")
	_, err := pgx.ForEachRow(rows, []any{&worker, &numbers}, func() error {
		m.transactions[worker] = append(m.transactions[worker], syncTransaction{seen: syncClock(numbers), deltas: map[syncRow]int{}})
		return nil
	})
	if err != nil {
		return nil, err
	}
	rows, _ = conn.Query(ctx, "SELECT worker, step, name, content, count FROM deltas")
	_, err = pgx.ForEachRow(rows, []any{&worker, &step, &table, &numbers, &count}, func() error {
		row := syncRow{table: table}
		copy(row.columns[:], numbers)
		m.transactions[worker][step-1].deltas[row] += count
		return nil
	})
	return m, err
}

// last returns the clock of all committed transactions.
func (m *syncModel) last() (clock syncClock) {
	for worker, transactions := range m.transactions {
		clock[worker] = len(transactions)
	}
	return clock
}

// advance moves the model to a later snapshot. It returns an error if the database can never have been in
// that state. The order in which it applies transactions does not matter, because it only sums their row
// counts.
func (m *syncModel) advance(to syncClock) error {
	if !to.includes(m.clock) {
		return fmt.Errorf("the clocks go back from %v to %v", m.clock, to)
	}
	if !m.last().includes(to) {
		return fmt.Errorf("the clocks %v include a transaction that was not committed", to)
	}
	for worker, transactions := range m.transactions {
		for _, tx := range transactions[m.clock[worker]:to[worker]] {
			if !to.includes(tx.seen) {
				return fmt.Errorf("the clocks %v include a transaction that was committed after %v", to, tx.seen)
			}
			for row, count := range tx.deltas {
				m.rows[row] += count
			}
		}
	}
	maps.DeleteFunc(m.rows, func(_ syncRow, count int) bool { return count == 0 })
	m.clock = to
	return nil
}

// tuples returns the tuples of the model's current snapshot.
func (m *syncModel) tuples() tupleSet {
	docs := map[int]bool{}
	for row := range m.rows {
		if row.table == "docs" {
			docs[row.columns[0]] = true
		}
	}
	isEnabled := func(user int) bool { return m.rows[syncRow{"users", [3]int{user, 0}}] > 0 }
	allowsPublic := m.rows[syncRow{"settings", [3]int{1}}] > 0
	set := tupleSet{}
	add := func(objectType string, id int, relation string, subject tuple.Subject) {
		set[tuple.Tuple{Object: tuple.Object{Type: objectType, ID: fmt.Sprint(id)}, Relation: relation, Subject: subject}.Key()] = true
	}
	for worker, step := range m.clock {
		add("worker", worker, "at", tuple.Subject{Type: "step", ID: fmt.Sprint(step)})
	}
	for row := range m.rows {
		first, second := row.columns[0], row.columns[1]
		user := tuple.Subject{Type: "user", ID: fmt.Sprint(second)}
		switch {
		case row.table == "memberships" && isEnabled(second):
			add("team", first, "member", user)
		case row.table == "shares" && isEnabled(second) && docs[first]:
			add("doc", first, "viewer", user)
		case row.table == "bans":
			add("doc", first, "banned", user)
		case row.table == "docs":
			add("doc", first, "viewer", tuple.Subject{Type: "team", ID: fmt.Sprint(second), Relation: "member"})
			if allowsPublic && row.columns[2] == 1 {
				add("doc", first, "viewer", tuple.Subject{Type: "user", ID: tuple.Wildcard})
			}
		}
	}
	return set
}

// A tupleSet holds the tuples of a revision or of a snapshot.
type tupleSet map[tuple.Key]bool

// without returns the first few tuples of s that other lacks.
func (s tupleSet) without(other tupleSet) []string {
	var texts []string
	for key := range s {
		if !other[key] {
			texts = append(texts, key.String())
		}
	}
	slices.Sort(texts)
	return texts[:min(len(texts), 10)]
}

// clock returns the clock that the tuples claim. It fails unless each worker is at exactly one step.
func (s tupleSet) clock() (syncClock, error) {
	var clock, counts syncClock
	for key := range s {
		if key.Object.Type != "worker" {
			continue
		}
		var worker, step int
		if _, err := fmt.Sscan(key.Object.ID+" "+key.Subject.ID, &worker, &step); err != nil {
			return clock, err
		}
		clock[worker] = step
		counts[worker]++
	}
	if slices.ContainsFunc(counts[:], func(n int) bool { return n != 1 }) {
		return clock, fmt.Errorf("the workers have %v steps, want one each", counts)
	}
	return clock, nil
}

// allowed returns each doc:D#view@user:U that the tuples allow. It ignores wildcards, which large changes do not use.
func (s tupleSet) allowed() tupleSet {
	members := map[string][]tuple.Subject{}
	for key := range s {
		if key.Relation == "member" {
			members[key.Object.ID] = append(members[key.Object.ID], key.Subject)
		}
	}
	allowed := tupleSet{}
	for key := range s {
		if key.Relation != "viewer" {
			continue
		}
		users := []tuple.Subject{key.Subject}
		if key.Subject.Type == "team" {
			users = members[key.Subject.ID]
		}
		for _, user := range users {
			if !s[tuple.Key{Object: key.Object, Relation: "banned", Subject: user}] {
				allowed[tuple.Key{Object: key.Object, Relation: "view", Subject: user}] = true
			}
		}
	}
	return allowed
}
