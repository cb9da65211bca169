package store

import "github.com/pemba-authz/pemba/tuple"

// DeletedBytes estimates the total size (see tuple.Tuple.Size) of the tuples in v that updates would
// delete or replace. Even a small command can delete large tuples. DeletedBytes stops reading when
// the estimate reaches limit, and then returns limit. Below limit, the estimate is never too low.
func (v View) DeletedBytes(updates []Update, limit int) int {
	size := 0
	add := func(n int) bool {
		size += n
		return size < limit
	}
	for i := 0; i < len(updates) && size < limit; i++ {
		if t := &updates[i].Tuple; updates[i].Op == OpReplace {
			row := tuple.Filter{Type: t.Object.Type, ID: t.Object.ID, Relation: t.Relation}
			v.Scan(row, nil, func() bool { return add(ScanStep) }, func(t tuple.Tuple) bool { return add(t.Size()) })
		} else if old, ok := v.Stored(t.Key()); ok {
			add(old.Size())
		}
	}
	return min(size, limit)
}
