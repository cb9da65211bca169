package pgconnect

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// Standbys says which replication clients can confirm the commits of a server. A primary that has been replaced
// stops committing only if all of them are standbys that follow the new primary.
type Standbys struct {
	// Setting is the value of synchronous_standby_names.
	Setting string
	clients []replicationClient
}

// A replicationClient receives the write-ahead log of a server.
type replicationClient struct {
	name string
	// kind describes a client that cannot be promoted. It is empty for a standby.
	kind string
}

// standbysSQL selects the setting, and then the replication clients. Every role sees their names and their databases,
// which only logical clients have. Only the members of pg_read_all_stats see that a client replays nothing, so archivers
// are also recognized by their default names.
const standbysSQL = `SELECT current_setting('synchronous_standby_names'), has_function_privilege('pg_get_replication_slots()', 'EXECUTE')
		AND has_table_privilege('pg_replication_slots', 'SELECT');
	SELECT r.application_name, CASE
		WHEN a.datid IS NOT NULL THEN 'a logical subscriber'
		WHEN r.state = 'backup' OR r.state = 'streaming' AND r.replay_lsn IS NULL
			OR r.application_name ~ '^(pg_receivewal|pg_basebackup|barman_)' THEN 'an archiver or a backup'
		END
	FROM pg_stat_replication r LEFT JOIN pg_stat_activity a USING (pid) ORDER BY 1, 2`

// absentSQL selects the subscribers that are not connected, which have the names of their slots. Managed servers may refuse it.
const absentSQL = `SELECT slot_name, 'a logical subscriber' FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT active ORDER BY 1`

// ReadStandbys describes the server of a connection. It needs no privileges.
func ReadStandbys(ctx context.Context, conn *pgconn.PgConn) (Standbys, error) {
	results, err := conn.Exec(ctx, standbysSQL).ReadAll()
	if err != nil {
		return Standbys{}, err
	}
	s := Standbys{Setting: string(results[0].Rows[0][0])}
	rows := results[1].Rows
	if maySeeSlots := string(results[0].Rows[0][1]) == "t"; maySeeSlots {
		results, err = conn.Exec(ctx, absentSQL).ReadAll()
		if err != nil {
			return Standbys{}, err
		}
		rows = append(rows, results[0].Rows...)
	}
	for _, row := range rows {
		s.clients = append(s.clients, replicationClient{name: string(row[0]), kind: string(row[1])})
	}
	return s, nil
}

var (
	// standbyCount matches the beginning of a setting such as "ANY 1 (a, b)", up to its list.
	standbyCount = regexp.MustCompile(`(?i)^\s*(any|first)?\s*\d+\s*\(`)
	standbyEntry = regexp.MustCompile(`"(?:[^"]|"")*"|[^\s,()"]+`)
	// plainName matches the names that need no quotes.
	plainName = regexp.MustCompile(`^[A-Za-z_]\w*$`)
)

// entries returns the names in the setting.
func (s Standbys) entries() []string {
	entries := standbyEntry.FindAllString(standbyCount.ReplaceAllString(s.Setting, ""), -1)
	for i, entry := range entries {
		if entry[0] == '"' {
			entries[i] = strings.ReplaceAll(entry[1:len(entry)-1], `""`, `"`)
		}
	}
	return entries
}

// isNamed reports whether the setting has the name of a client. The server ignores its case.
func (s Standbys) isNamed(c replicationClient) bool {
	return slices.ContainsFunc(s.entries(), func(entry string) bool { return strings.EqualFold(entry, c.name) })
}

func (s Standbys) hasStar() bool { return slices.Contains(s.entries(), "*") }

// Synchronous returns the number of connected standbys that can confirm commits.
func (s Standbys) Synchronous() (n int) {
	for _, c := range s.clients {
		if c.kind == "" && (s.hasStar() || s.isNamed(c)) {
			n++
		}
	}
	return n
}

// Warnings describes the entries of the setting with which a primary that has been replaced could keep committing.
func (s Standbys) Warnings() []string {
	const danger = "so a primary that has been replaced can keep committing, and revoked users keep their access"
	var warnings []string
	if s.hasStar() {
		warnings = append(warnings, fmt.Sprintf("the star in synchronous_standby_names also matches logical subscribers and archivers, %s; %s", danger, s.Advice()))
	}
	for _, c := range s.clients {
		if c.kind != "" && s.isNamed(c) {
			warnings = append(warnings, fmt.Sprintf("the entry %q of synchronous_standby_names matches %s, which cannot be promoted, %s; "+
				"remove the entry, or give that client another application_name", c.name, c.kind, danger))
		}
	}
	return slices.Compact(warnings)
}

// Advice says which setting to use. It has the names of the connected standbys, unless other clients share them.
func (s Standbys) Advice() string {
	var names []string
	for _, c := range s.clients {
		isShared := slices.ContainsFunc(s.clients, func(other replicationClient) bool { return other.kind != "" && strings.EqualFold(other.name, c.name) })
		switch {
		case isShared || c.name == "" || strings.ContainsAny(c.name, `'"*`):
		case plainName.MatchString(c.name) && !strings.EqualFold(c.name, "any") && !strings.EqualFold(c.name, "first"):
			names = append(names, c.name)
		default:
			names = append(names, `"`+c.name+`"`)
		}
	}
	if len(names) == 0 {
		names = []string{"standby1", "standby2"}
	}
	return fmt.Sprintf("list the application_name of each standby that can be promoted, and no other, as in synchronous_standby_names = 'ANY 1 (%s)'",
		strings.Join(slices.Compact(names), ", "))
}
