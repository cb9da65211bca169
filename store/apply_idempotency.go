package store

import (
	"encoding/hex"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/tuple"
)

// This file makes retries safe with idempotency keys. A client that gets no response cannot know whether its
// write was applied, so it retries with the same request ID. The store keeps the outcome of each ID in the
// replicated state, and returns that outcome instead of applying the write again (see Ongaro, "Consensus:
// Bridging Theory and Practice", 2014, section 6.3).
//
// Outcomes cannot be kept forever, and a forgotten ID must not look like a new ID. So request IDs are UUIDv7
// values, which contain their creation time, and the store rejects every ID that is old enough to have been
// forgotten.
//
// For example, a client creates an ID at 12:00, and its write is applied at revision 7, but the response is
// lost.
//
//   - A retry at 12:03 returns the outcome of revision 7, with Replayed set.
//   - A different write with the same ID fails with CodeRequestReused.
//   - Once the watermark has passed 12:10, a retry fails with CodeRequestTooOld.
//
// IDs expire by the watermark (see apply_time.go) and not by the wall clock, so a clock that jumps ahead does not
// make the store forget them.

// RequestWindow is how long the outcome of a request ID is stored, counted from the ID's creation time. Older
// IDs are rejected, so that a late retry never takes effect a second time. All nodes must use the same value.
const RequestWindow = 10 * time.Minute

// requestSkew is how far in the future the time of a request ID may be.
const requestSkew = time.Minute

// maxRequests is the default of Options.MaxRequests.
const maxRequests = 2_000_000

// ForgetsRequests never reduces a tenant's stored outcomes below minRequests. Otherwise concurrent writes
// would evict each other's request IDs.
const minRequests = 256

// detailPerOutcome is the approximate size of a stored outcome, in bytes. An outcome with a long Detail
// counts as one extra outcome for each detailPerOutcome bytes.
const detailPerOutcome = 256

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

// A requestKey identifies a request within its tenant. Different actors may use the same request ID.
type requestKey struct{ actor, id string }

// request is the stored outcome of a request ID. It is immutable.
type request struct {
	key requestKey
	// created is the time in the request ID, in Unix nanoseconds.
	created int64
	// body is the digest of the request's content. See Command.bodyDigest.
	body    [16]byte
	outcome Outcome
}

// bytes estimates the memory of r. The result may differ between releases, so Apply must not depend on it.
func (r *request) bytes() int64 { return requestBytes + int64(len(r.key.actor)+len(r.outcome.Detail)) }

// requests manages the expiry of stored request outcomes across all tenants. Only the writer accesses it.
type requests struct {
	// floor is a time in Unix nanoseconds. All tenants reject request IDs that were created at or before it.
	// It trails the watermark, so it moves backward only when the watermark is reset.
	floor int64
}

// isTooOld reports whether the tenant may have dropped the outcome of an ID with this creation time.
func (r *requests) isTooOld(ts *tenantState, created int64) bool {
	return created <= max(r.floor, ts.requests.floor)
}

// find returns the tenant's request with the key k, or nil if there is none or it has expired.
func (r *requests) find(ts *tenantState, k requestKey) *request {
	created, err := requestTime(k.id)
	if err != nil || r.isTooOld(ts, created) {
		return nil
	}
	return ts.requests.find(k, created)
}

// check deduplicates a request. If it has been applied before, or its ID must be rejected, check returns
// the outcome to report and true. If the request should be applied, it returns false.
func (r *requests) check(ts *tenantState, req *request, now int64) (Outcome, bool) {
	if r.isTooOld(ts, req.created) {
		why := fmt.Sprintf("IDs are kept for %s", RequestWindow)
		if req.created > r.floor && req.created <= ts.requests.floor {
			why = fmt.Sprintf("tenant %q cannot store more request IDs, and has evicted its oldest", ts.info.Name)
		}
		return Outcome{Code: CodeRequestTooOld, Detail: fmt.Sprintf("created at %s; %s", unixnano.Format(req.created), why)}, true
	}

	earlier := ts.requests.find(req.key, req.created)
	switch {
	case earlier != nil && earlier.body != req.body:
		return Outcome{Code: CodeRequestReused, Detail: req.key.id}, true
	case earlier != nil:
		out := earlier.outcome
		out.Replayed = true
		return out, true
	case req.created > now+int64(requestSkew):
		return Outcome{Code: CodeRequestInFuture, Detail: fmt.Sprintf("created at %s", unixnano.Format(req.created))}, true
	}
	return Outcome{}, false
}

// expire advances the floor to RequestWindow before the watermark, so that older request IDs are rejected.
// Once per requestPeriod, it also frees the expired outcomes of all tenants.
func (r *requests) expire(st *state) {
	before := r.floor
	r.floor = max(before, st.watermark.Time-int64(RequestWindow))
	period := r.floor / int64(requestPeriod)
	if period == before/int64(requestPeriod) {
		return
	}
	for ts := range st.tenants.all() {
		for l := &ts.requests; l.count > 0 && l.groups[0].period < period; {
			l.drop(0)
		}
	}
}

// reset lowers the floor after an operator has lowered the watermark. It goes just far enough to accept new
// request IDs. Going further would be unsafe: the outcomes below the old floor are gone, so retries of those
// requests would be applied again.
func (r *requests) reset(watermark int64) { r.floor = min(r.floor, watermark-int64(requestSkew)) }
