package store

import (
	"fmt"
	"strconv"
)

// countDetail is the format of Outcome.Detail for CodeCount. The arguments are the counter's value and its
// limit.
const countDetail = "%d of %d"

// maxCountBytes is the maximum length of a counter's decimal value.
const maxCountBytes = len("-9223372036854775808")

// ExceededCount returns the current value and the limit of the counter that made the command fail. It returns
// an error unless o.Code is CodeCount.
func (o Outcome) ExceededCount() (value, limit int64, err error) {
	if o.Code != CodeCount {
		return 0, 0, fmt.Errorf("the outcome %q is not about a counter", o.Code)
	}
	_, err = fmt.Sscanf(o.Detail, countDetail, &value, &limit)
	return value, limit, err
}

// updateCounts computes the record updates for counts, but does not apply them. It returns a failed outcome
// if a counter would exceed its limit.
func (a *applier) updateCounts(g *generation, counts []Count) ([]RecordUpdate, Outcome) {
	var out []RecordUpdate
	for i, n := range counts {
		current, _ := a.readCount(g, n.Record)
		sum := current + n.Add
		if n.Add > 0 && n.Limit != "" {
			if limit, ok := a.readCount(g, n.Limit); ok && sum > limit {
				return nil, a.fail(CodeCount, i, fmt.Sprintf(countDetail, current, limit))
			}
		}
		out = append(out, RecordUpdate{Key: n.Record, Value: strconv.AppendInt(nil, sum, 10), Delete: sum == 0})
	}
	return out, Outcome{}
}

// readCount returns the number in the record with the given key. It returns false if the record does
// not exist or does not contain a number.
func (a *applier) readCount(g *generation, key string) (int64, bool) {
	r := g.records.at(key, a.rev)
	if r == nil || len(r.value) > maxCountBytes {
		return 0, false
	}
	n, err := strconv.ParseInt(string(r.value), 10, 64)
	return n, err == nil
}
