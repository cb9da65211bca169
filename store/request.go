package store

import (
	"encoding/hex"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// RequestWindow is how long the outcome of a request ID is stored, counted from
// the ID's creation time. Older IDs are refused, so that a late retry never
// takes effect a second time. All replicas must use the same value.
const RequestWindow = 10 * time.Minute

// requestSkew is how far in the future the time of a request ID may be.
const requestSkew = time.Minute

// maxRequests limits the number of stored outcomes. Beyond it, the oldest outcomes are dropped before
// RequestWindow has passed, and request IDs that are at least as old as theirs are refused.
const maxRequests = 2_000_000

// RequestTime returns the creation time of a request ID in Unix nanoseconds.
func RequestTime(id string) (int64, error) { return requestTime(id) }

// requestTime reads the 48-bit millisecond timestamp of a UUIDv7 (RFC 9562,
// 5.7).
func requestTime(id string) (int64, error) {
	bad := func() (int64, error) {
		return 0, &tuple.FieldError{Field: "request_id", Value: id, Hint: "a request ID must be a UUIDv7, for example 0190163d-8694-739b-aea5-966c26f8ad91"}
	}
	// A UUID has 32 hex digits in groups of 8, 4, 4, 4 and 12. The third group begins with the version.
	if len(id) != 36 || id[8] != '-' || id[13] != '-' || id[18] != '-' || id[23] != '-' || id[14] != '7' {
		return bad()
	}
	var b [16]byte
	// The top two bits of byte 8 hold the variant, which must be binary 10.
	if _, err := hex.Decode(b[:], []byte(id[:8]+id[9:13]+id[14:18]+id[19:23]+id[24:])); err != nil || b[8]>>6 != 2 {
		return bad()
	}
	ms := int64(b[0])<<40 | int64(b[1])<<32 | int64(b[2])<<24 | int64(b[3])<<16 | int64(b[4])<<8 | int64(b[5])
	// A later time could overflow when it is converted to nanoseconds.
	const maxMillis = 1 << 43
	if ms > maxMillis {
		return bad()
	}
	return ms * int64(time.Millisecond), nil
}

// A requestKey identifies a request. Request IDs need to be unique only for one actor in one
// incarnation of a tenant.
type requestKey struct {
	tenant      string
	incarnation uint64
	actor       string
	id          string
}

// request is the stored outcome of a request ID.
type request struct {
	key requestKey
	// created is the time in the request ID, in Unix nanoseconds.
	created int64
	// body is the digest of the request's content. See Command.bodyDigest.
	body    [16]byte
	outcome Outcome
}

// requests stores the outcomes of recent requests in the order in which they were applied. Only the
// writer accesses it, but a Capture shares the elements of entries, so they must never change.
type requests struct {
	// index maps each key to its sequence number, which counts all requests that were ever added.
	index map[requestKey]uint64
	// byTenant holds the number of entries of each tenant.
	byTenant map[string]int
	entries  []request
	// first is the sequence number of entries[0].
	first uint64
	// floor is a time in Unix nanoseconds. New request IDs created at or before it are refused,
	// because their outcome may have been dropped.
	floor int64
}

func (r *requests) find(k requestKey) *request {
	if i, ok := r.index[k]; ok {
		return &r.entries[i-r.first]
	}
	return nil
}

func (r *requests) add(q request) {
	if r.index == nil {
		r.index, r.byTenant = map[requestKey]uint64{}, map[string]int{}
	}
	r.byTenant[q.key.tenant]++
	r.index[q.key] = r.first + uint64(len(r.entries))
	r.entries = append(r.entries, q)
}

// expire drops outcomes that are older than RequestWindow or exceed
// maxRequests, and raises the floor so that their IDs remain refused.
func (r *requests) expire(now int64) {
	r.floor = max(r.floor, now-int64(RequestWindow))
	n := 0
	for n < len(r.entries) && (r.entries[n].created <= r.floor || len(r.entries)-n > maxRequests) {
		r.floor = max(r.floor, r.entries[n].created)
		key := r.entries[n].key
		delete(r.index, key)
		r.byTenant[key.tenant]--
		if r.byTenant[key.tenant] == 0 {
			delete(r.byTenant, key.tenant)
		}
		n++
	}
	r.first += uint64(n)
	r.entries = r.entries[n:]
}

// check decides whether a request must be applied. If the request has been applied before, or its ID
// is not acceptable, check returns the outcome to report and true. Otherwise it returns false.
func (r *requests) check(k requestKey, body [16]byte, now int64) (Outcome, bool) {
	if q := r.find(k); q != nil {
		if q.body != body {
			return Outcome{Code: CodeRequestReused, Detail: k.id}, true
		}
		out := q.outcome
		out.Replayed = true
		return out, true
	}
	created, err := requestTime(k.id)
	switch {
	case err != nil:
		return Outcome{Code: CodeInvalid, Detail: err.Error()}, true
	case created <= r.floor:
		return Outcome{Code: CodeRequestTooOld, Detail: fmt.Sprintf("created at %s; IDs are kept for %s", tuple.FormatTime(created), RequestWindow)}, true
	case created > now+int64(requestSkew):
		return Outcome{Code: CodeInvalid, Detail: fmt.Sprintf("the time of the request ID, %s, is in the future", tuple.FormatTime(created))}, true
	}
	return Outcome{}, false
}
