package postgres

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
)

// verify checks that a relation's query depends only on the tables listed in the sync file. It also
// determines whether the keys and triggers capture every change. It works even if the sync is not installed
// yet, as long as the role can read the tables.
func (db *DB) verify(ctx context.Context, r *relation, waitsForLocks bool) (*layout, error) {
	timeout := skipLocks
	if waitsForLocks {
		timeout = waitForLocks
	}
	// The empty SELECT makes PostgreSQL take the snapshot before verification begins. The fingerprint comes
	// from this snapshot, so a later snapshot could include a change that was never verified.
	s, err := db.begin(ctx, timeout+"SET LOCAL row_security = on; SELECT")
	if err != nil {
		return nil, err
	}
	defer s.Close()
	v := verifier{snapshot: s, relation: r.Relation, location: db.location(r)}
	err = v.verify(ctx)
	r.dependencies = layout{tables: slices.Sorted(maps.Keys(v.columns)), functions: v.functions, operators: v.operators, hasPolicies: true}
	if err != nil {
		return nil, err
	}
	return v.newLayout(ctx)
}

// A verifier verifies the query of one relation.
type verifier struct {
	snapshot *Snapshot
	relation syncfile.Relation
	// location is the prefix for errors and warnings.
	location string

	query       query
	hasPolicies bool
	// relations holds the tables and views that the query reads or lists.
	relations []catalogEntry
	// columns holds the numbers of the columns that the query reads, keyed by table OID.
	columns map[string][]int
	// types, functions and operators hold the OIDs that occur in the query's expressions.
	types, functions, operators []string
	report                      Report
}

func (v *verifier) warnf(format string, args ...any) {
	warning := v.location + ": " + fmt.Sprintf(format, args...)
	if !slices.Contains(v.report.Warnings, warning) {
		v.report.Warnings = append(v.report.Warnings, warning)
	}
}

// checkMarks runs a check of the keys or triggers. Failing such a check does not abort the verification.
// Instead, the first *SetupError is stored in *found. Other errors are returned.
func (v *verifier) checkMarks(ctx context.Context, found *error, check func() error) error {
	if _, err := v.snapshot.run(ctx, "SAVEPOINT doubt"); err != nil {
		return err
	}
	err := check()
	if !isSetupError(err) {
		return err
	}
	*found = cmp.Or(*found, fmt.Errorf("%s: %w", v.location, err))
	_, err = v.snapshot.run(ctx, "ROLLBACK TO doubt")
	return err
}

func (v *verifier) verify(ctx context.Context) error {
	tree, err := v.parse(ctx)
	if err != nil {
		return err
	}
	v.types = captures(typeField, tree)
	v.functions = captures(functionField, tree)
	v.operators = captures(operatorField, tree)
	if err := v.verifyFunctions(ctx, tree); err != nil {
		return err
	}

	// Compare the tables that the query reads with those that the file lists.
	read, err := v.catalog(ctx, "SELECT unnest("+array(captures(relationField, tree), "oid")+")")
	if err != nil {
		return err
	}
	families := make([][]catalogEntry, len(v.relation.Tables))
	for i, table := range v.relation.Tables {
		families[i], err = v.catalog(ctx, withFamily(regclass(table.Name))+" SELECT oid FROM family")
		if err != nil {
			return err
		}
		if slices.ContainsFunc(families[i], func(e catalogEntry) bool { return e.kind == viewKind }) {
			return setupErrorf("%s is a view, which cannot have the triggers; list the tables that it reads instead", table.Name)
		}
	}

	listed := slices.Concat(families...)
	v.relations = slices.Concat(read, listed)
	for _, e := range v.relations {
		if err := requireTracked(e, listed); err != nil {
			return err
		}
	}

	// Planning also checks the privileges.
	if _, err := v.scans(ctx, "true"); err != nil {
		return err
	}

	for i, table := range v.relation.Tables {
		if !slices.ContainsFunc(families[i], func(e catalogEntry) bool { return slices.Contains(read, e) }) {
			v.warnf("the query does not read the table %s; remove it from \"tables\"", table.Name)
		}
		for _, key := range keysOf(table) {
			if err := v.checkMarks(ctx, &v.report.KeyErr, func() error { return v.verifyKey(ctx, table.Name, families[i], key) }); err != nil {
				return err
			}
		}
	}

	v.report.Columns = Columns{HasRelation: v.query.has("relation"), HasCaveat: v.query.has("caveat"), HasExpiration: v.query.has("expires")}
	return v.checkMarks(ctx, &v.report.TriggerErr, func() error { return v.verifyTriggers(ctx) })
}

// parse returns the query's parse tree, with views expanded and policies removed. It also sets v.query and
// v.columns.
//
// Unlike a plan, the parse tree lists every table and function in the query, even those that the planner
// would optimize away.
func (v *verifier) parse(ctx context.Context) (tree string, err error) {
	s := v.snapshot
	if _, err := s.run(ctx, "SET LOCAL client_min_messages = log; SET LOCAL debug_pretty_print = off; SET LOCAL debug_print_rewritten = on"); err != nil {
		return "", err
	}
	s.db.work.parseTree = ""
	fields, err := s.describe(ctx, "SELECT *"+fromClause(v.relation))
	if err != nil {
		return "", err
	}
	tree = s.db.work.parseTree
	if _, err := s.run(ctx, "SET LOCAL debug_print_rewritten = off"); err != nil {
		return "", err
	}
	if !strings.Contains(tree, "{QUERY") {
		return "", setupErrorf("the server did not send the parse tree of the query; connect to PostgreSQL itself, or through a pooler that forwards notices")
	}
	rest, hasPolicies, err := removeOpenPolicies(tree)
	v.columns = readColumns(cmp.Or(rest, tree))
	v.hasPolicies = hasPolicies
	if err != nil {
		return "", err
	}
	v.query, err = newQuery(v.relation, fields)
	return rest, err
}

// These expressions match parts of a parse tree.
var (
	relationField = regexp.MustCompile(`:relid\s+(\d+)`)
	typeField     = regexp.MustCompile(`:(?:var|const|result)type\s+(\d+)`)
	functionField = regexp.MustCompile(`:(?:funcid|opfuncid|aggfnoid|winfnoid)\s+(\d+)`)
	operatorField = regexp.MustCompile(`:opno\s+(\d+)`)
	// Opcodes 0 to 8 are time values such as CURRENT_DATE. Higher opcodes are session values such as
	// CURRENT_USER.
	timeValue    = regexp.MustCompile(`\{SQLVALUEFUNCTION\s+:op\s+[0-8]\s`)
	sessionValue = regexp.MustCompile(`\{SQLVALUEFUNCTION\s+:op\s+(9|\d\d)\s|\{TABLESAMPLECLAUSE`)
)

// timeLiteral matches the literals that the parser replaces with the current time.
var timeLiteral = regexp.MustCompile(`(?i)'\s*(now|today|tomorrow|yesterday)\s*'`)

func captures(pattern *regexp.Regexp, text string) []string {
	var values []string
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		values = append(values, match[1])
	}
	return values
}

// These expressions match the signatures of built-in functions that are not immutable.
var (
	timeFunction = regexp.MustCompile(`^(now|timeofday|(clock|statement|transaction)_timestamp)\(|^age\([^,]*$`)
	// stateFunction matches functions that are declared stable, but read tables, catalogs or session state.
	stateFunction = regexp.MustCompile(`^(pg_|has_|txid_|current_|session_|system_user|inet_|row_security|to_reg|enum_)|_to_xml|_description\(`)
)

// verifyFunctions rejects queries that call a nondeterministic function. Functions that return the current
// time are an exception, and only cause a warning.
func (v *verifier) verifyFunctions(ctx context.Context, tree string) error {
	// OIDs below 16384 are built in. C functions, such as the operators of citext and ltree, can be created
	// only by a superuser. For both kinds, the declared volatility can be trusted.
	rows, err := v.snapshot.run(ctx, `
		SELECT proname || '(' || oidvectortypes(proargtypes) || ')', provolatile, p.oid < 16384, lanname IN ('c', 'internal') AND prokind = 'f'
		FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.oid = ANY (`+array(v.functions, "oid")+") ORDER BY 1")
	if err != nil {
		return err
	}

	dependsOnTime := timeValue.MatchString(tree) || timeLiteral.MatchString(v.relation.Query)
	for _, row := range rows {
		signature := row[0]
		isImmutable := row[1] == "i"
		isVolatile := row[1] == "v"
		isBuiltIn := row[2] == sqlTrue
		isCompiled := row[3] == sqlTrue

		switch {
		case isImmutable && (isBuiltIn || isCompiled):
		case !isBuiltIn:
			return setupErrorf("the query calls the user-defined function %s, whose reads cannot be tracked; write its logic into the query or a view", signature)
		case timeFunction.MatchString(signature):
			dependsOnTime = true
		case isVolatile || stateFunction.MatchString(signature):
			return setupErrorf("the query calls %s, whose result can change without a change to the listed tables; remove the call", signature)
		}
	}

	if sessionValue.MatchString(tree) {
		return setupErrorf("the query uses TABLESAMPLE or a value of the session such as CURRENT_USER, so the tables do not determine its result; remove that part")
	}
	if dependsOnTime {
		v.report.DependsOnTime = true
		v.warnf("the query depends on the current time, so it is compared in full every few seconds, and all grants wait for that; " +
			"return the time as the column expires instead")
	}
	return nil
}

// A catalogEntry describes a table, a view or another row of pg_class.
type catalogEntry struct {
	oid  string
	name syncfile.TableName
	kind string
}

// These are values of pg_class.relkind.
const (
	tableKind            = "r"
	partitionedTableKind = "p"
	viewKind             = "v"
	materializedViewKind = "m"
	foreignTableKind     = "f"
)

// catalog looks up pg_class entries. The argument is an SQL query that selects their OIDs.
func (v *verifier) catalog(ctx context.Context, oids string) ([]catalogEntry, error) {
	rows, err := v.snapshot.run(ctx,
		"SELECT c.oid, nspname, relname, relkind FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid IN ("+oids+") ORDER BY 1")
	var entries []catalogEntry
	for _, row := range rows {
		entries = append(entries, catalogEntry{row[0], syncfile.TableName{Schema: row[1], Table: row[2]}, row[3]})
	}
	return entries, err
}

// requireTracked checks that the triggers can capture every change to a table that the query reads. That is
// possible only for the tables listed in the sync file.
func requireTracked(e catalogEntry, listed []catalogEntry) error {
	switch e.kind {
	case viewKind:
		return nil
	case materializedViewKind:
		return setupErrorf("the query reads the materialized view %s, which changes without triggers; read its tables instead", e.name)
	case foreignTableKind:
		return setupErrorf(`the query reads the foreign table %s, which changes without triggers; sync its database, or use "pemba sync run --tuples-file"`, e.name)
	case tableKind, partitionedTableKind:
		if !slices.Contains(listed, e) {
			return setupErrorf(`the query reads the table %s, which is not listed; add it to "tables" as {object: COLUMN}, {subject: COLUMN} or "all"`, e.name)
		}
		return nil
	}
	return setupErrorf("the query reads %s, which is not a table and cannot have triggers; remove it from the query", e.name)
}
