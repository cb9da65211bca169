package store

import (
	"fmt"
	"strconv"
)

// CountDetail is the format of Outcome.Detail for CodeCount: the current number and the
// limit.
const CountDetail = "%d of %d"

// updateCounts returns the new values of the counters in counts, or a failure if one
// exceeds its limit.
func (a *applier) updateCounts(g *generation, counts []Count) ([]RecordUpdate, Outcome) {
	var out []RecordUpdate
	for i, n := range counts {
		now, _ := a.readCount(g, n.Record)
		sum := now + n.Add
		if n.Add > 0 && n.Limit != "" {
			if limit, ok := a.readCount(g, n.Limit); ok && sum > limit {
				return nil, a.fail(CodeCount, i, fmt.Sprintf(CountDetail, now, limit))
			}
		}
		out = append(out, RecordUpdate{Key: n.Record, Value: strconv.AppendInt(nil, sum, 10), Delete: sum == 0})
	}
	return out, Outcome{}
}

// readCount returns the number in a record, and whether there is one.
func (a *applier) readCount(g *generation, key string) (int64, bool) {
	r := g.records.at(key, a.rev)
	if r == nil {
		return 0, false
	}
	n, err := strconv.ParseInt(string(r.value), 10, 64)
	return n, err == nil
}
