package admission

import "github.com/pemba-authz/pemba/internal/work"

// A reserve divides the room that a full memory or a full disk keeps for revocations. The zero value is unused.
type reserve struct {
	// taken is what each owner has used, and total is the sum, in bytes.
	taken map[work.Owner]int64
	total int64
}

// share returns how much of a reserve of the given size an owner may use in total.
func (r *reserve) share(owner work.Owner, size int64) int64 {
	return work.Share(work.DataPart, size, r.total-r.taken[owner], 0)
}

// fits reports whether an owner may take bytes more from a reserve of the given size. free is the room that is
// really left. It counts if it is less than the rest of the reserve.
func (r *reserve) fits(owner work.Owner, bytes, size, free int64) bool {
	return r.taken[owner]+bytes <= r.share(owner, min(size, r.total+free))
}

// add changes what an owner has taken. bytes may be negative.
func (r *reserve) add(owner work.Owner, bytes int64) {
	if r.taken == nil {
		r.taken = map[work.Owner]int64{}
	}
	r.taken[owner] += bytes
	r.total += bytes
}
