package store

import (
	"slices"
	"sort"

	"github.com/pemba-authz/pemba/tuple"
)

// ScanByAge works like Scan, but yields the oldest tuple first for every filter. If f names an object or a
// subject, it merges the rows of that object, so each tuple costs time in proportion to the number of rows.
func (v View) ScanByAge(f tuple.Filter, after *tuple.Key, pause func() error, yield func(tuple.Tuple) bool) error {
	obj, dir, hasRows := v.rowOwner(f)
	if !hasRows {
		return v.Scan(f, after, pause, yield)
	}
	start, err := v.startOf(f, after)
	if err != nil {
		return err
	}
	var rows []ascendingRow
	for _, shape := range v.g.rowsOf(obj, dir, f) {
		row := v.iter(obj, keyOf(shape, dir)).row
		next := sort.Search(int(row.n), func(i int) bool { return row.at(int32(i)).ref() > start })
		if next < int(row.n) {
			rows = append(rows, ascendingRow{row, int32(next)})
		}
	}
	var dead uint32
	for steps := 0; len(rows) > 0; steps += len(rows) {
		if steps >= ScanStep {
			steps = 0
			if err := pause(); err != nil {
				return err
			}
		}
		oldest := 0
		for i := range rows {
			if rows[i].ref() < rows[oldest].ref() {
				oldest = i
			}
		}
		row := &rows[oldest]
		ref := row.ref()
		if ref > v.limit {
			break
		}
		row.next++
		if row.next == row.postings.n {
			rows = slices.Delete(rows, oldest, oldest+1)
		}
		version := v.g.versions.at(ref)
		if v.g.hasEndedBy(version, v.rev) {
			v.g.noteSkipped(ref, &dead)
			continue
		}
		t := v.Tuple(v.g.value(version))
		if f.Matches(t) && !yield(t) {
			break
		}
	}
	return nil
}

// An ascendingRow reads the postings of a row from the oldest to the newest.
type ascendingRow struct {
	postings postings
	// next is the index of the oldest posting that has not been read. It is below postings.n.
	next int32
}

func (r *ascendingRow) ref() uint32 { return r.postings.at(r.next).ref() }
