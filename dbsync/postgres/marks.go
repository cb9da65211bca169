package postgres

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/tuple"
)

// Keys selects the tuples of a relation that have one of the objects or one of the subjects. The keys are
// the texts of values in the database, so they need not be valid IDs. NULL is "".
type Keys struct {
	// IsAll selects the whole relation. Marks can have it besides some keys.
	IsAll             bool
	Objects, Subjects []string
}

// Beyond these numbers of keys or bytes, the marks of a relation become one mark for the whole relation.
const (
	maxKeys     = 100_000
	maxKeyBytes = 16 << 20
)

// A keySet collects the marks of one relation in bounded memory.
type keySet struct {
	isAll bool
	keys  map[side]map[string]bool
	bytes int
}

// add adds a key. A nil key marks the whole relation.
func (s *keySet) add(to side, key []byte) {
	switch {
	case key != nil && s.keys[to][string(key)]:
	case key == nil || to == noSide || s.bytes+len(key) > maxKeyBytes || len(s.keys[objectSide])+len(s.keys[subjectSide]) == maxKeys:
		s.isAll = true
	default:
		s.bytes += len(key)
		s.keys[to][string(key)] = true
	}
}

// targetsBySource maps the values of marks.source to the tuples that they select.
func targetsBySource(file *syncfile.File) map[string][]target {
	targets := map[string][]target{}
	for _, t := range triggersOf(file.Name, file.Relations...) {
		targets[t.source()] = t.targets
	}
	for _, relation := range file.Relations {
		for _, shape := range relation.Shapes {
			for _, side := range []side{objectSide, subjectSide} {
				targets[target{shape, side}.source()] = []target{{relation.Shape, side}}
			}
		}
	}
	return targets
}

// A visibility is the text of a pg_snapshot, such as "10:20:12,15", which has seen the transactions below 20 except for
// 12 and 15. The empty one has seen none.
type visibility string

// unseen returns the conditions for the marks that v has not seen. Each can use the index, and needs no search path.
func (v visibility) unseen() []string {
	_, rest, _ := strings.Cut(string(v), ":")
	next, running, _ := strings.Cut(rest, ":")
	conditions := []string{"xid OPERATOR(pg_catalog.>=) " + literal(cmp.Or(next, "0")) + "::pg_catalog.xid8"}
	if running != "" {
		conditions = append(conditions, "xid OPERATOR(pg_catalog.=) ANY ("+literal("{"+running+"}")+"::pg_catalog.xid8[])")
	}
	return conditions
}

// isPending returns the condition for the marks that no round has deleted. It skips the dead rows of the others, which
// a long backup or a long transaction can keep from being vacuumed.
func (db *DB) isPending() string { return "(" + strings.Join(db.finished.unseen(), " OR ") + ")" }

// marks returns the marks that the snapshot sees. It ignores those for other versions of the file, since
// a follower starts each version with a whole comparison.
func (s *Snapshot) marks(ctx context.Context) (map[tuple.Shape]Keys, error) {
	sets := map[tuple.Shape]*keySet{}
	pending := statement{sql: "SELECT DISTINCT source, key FROM " + s.db.schema + ".marks WHERE " + s.db.isPending()}
	err := s.stream(ctx, pending, func(values [][]byte) {
		for _, t := range s.db.targets[string(values[0])] {
			if sets[t.shape] == nil {
				sets[t.shape] = &keySet{keys: map[side]map[string]bool{objectSide: {}, subjectSide: {}}}
			}
			sets[t.shape].add(t.side, values[1])
		}
	})
	if err != nil {
		return nil, err
	}
	marks := map[tuple.Shape]Keys{}
	for shape, set := range sets {
		marks[shape] = Keys{set.isAll, slices.Sorted(maps.Keys(set.keys[objectSide])), slices.Sorted(maps.Keys(set.keys[subjectSide]))}
	}
	return marks, nil
}

// encodeMarks returns the columns source and key for the marks that a round keeps.
func encodeMarks(marks map[tuple.Shape]Keys) (sources, keys []string) {
	add := func(t target, more ...string) {
		sources = append(sources, slices.Repeat([]string{t.source()}, len(more))...)
		keys = append(keys, more...)
	}
	for shape, k := range marks {
		add(target{shape, objectSide}, k.Objects...)
		add(target{shape, subjectSide}, k.Subjects...)
	}
	return sources, keys
}
