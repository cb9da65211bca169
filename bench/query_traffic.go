package bench

import (
	"errors"
	"fmt"
	"hash/maphash"
	"sync/atomic"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// maxPermissions limits the number of distinct permissions in recorded traffic, because each needs its own
// histogram.
const maxPermissions = 10_000

// traffic holds queries about a user's own data, as opposed to generated data. Their results cannot be
// verified.
type traffic struct {
	queries     []Query
	permissions []string // "type#permission"
	// distinct is the number of distinct queries.
	distinct int
	// sent counts the queries that all runs have sent so far, not including echoes.
	sent uint64
}

// A detail holds the fields of a Query that are needed only for a user's own traffic. Identical queries share
// one detail.
type detail struct {
	permission int // index in traffic.permissions
	context    string
	contextual []tuple.Tuple
	// reads is the highest number of tuple lookups reported for this query. While that number is unknown, the
	// field holds noResponse or onlyCached.
	reads atomic.Int64
}

// These are the special values of detail.reads. noResponse means that the query has had no response yet, and
// onlyCached means that all its responses came from the cache.
const (
	noResponse = -2
	onlyCached = -1
)

// recordWork records the cost that a response reported, and reports whether the response came from the cache.
func (d *detail) recordWork(cost *pb.Cost) (isCached bool) {
	reads := int64(cost.GetReads())
	if reads == 0 && cost.GetSteps() == 0 {
		reads = onlyCached
	}
	storeMax(&d.reads, reads)
	return reads == onlyCached
}

// NewTraffic converts the checks in a decision log to Queries. The queries keep their order, and wrap around
// at the end.
func NewTraffic(lines []decisionlog.Line) (*Queries, error) {
	if len(lines) == 0 {
		return nil, errors.New("there are no checks")
	}
	t := &traffic{queries: make([]Query, len(lines))}
	permissions := map[string]int{}
	details := map[uint64]*detail{}
	seed := maphash.MakeSeed()
	for i, l := range lines {
		name := l.Object.Type + "#" + l.Permission
		if _, ok := permissions[name]; !ok {
			permissions[name] = len(t.permissions)
			t.permissions = append(t.permissions, name)
		}
		if len(t.permissions) > maxPermissions {
			return nil, fmt.Errorf("the checks have more than %d permissions; use fewer lines", maxPermissions)
		}
		q := Query{Object: l.Object, Permission: l.Permission, Subject: l.Subject}
		key := maphash.String(seed, fmt.Sprintln(q, l.Context, l.Contextual))
		if details[key] == nil {
			details[key] = &detail{permission: permissions[name], context: l.Context, contextual: l.Contextual}
			details[key].reads.Store(noResponse)
		}
		q.detail = details[key]
		t.queries[i] = q
	}
	t.distinct = len(details)
	return &Queries{traffic: t, total: uint64(len(lines))}, nil
}

// context returns the caveat context of q as JSON, or "" if it has none.
func (q *Query) context() string {
	if q.detail == nil {
		return ""
	}
	return q.detail.context
}

func (q *Query) contextualTuples() (all []*pb.Tuple) {
	if q.detail != nil {
		for _, t := range q.detail.contextual {
			all = append(all, tuplepb.Tuple(t))
		}
	}
	return all
}

// resumeAfter rewinds q to the first query that the run r did not send. Callers consume some queries without
// sending them, or use them only for echoes. The next run would otherwise skip those queries.
func (q *Queries) resumeAfter(r *Result) {
	if q.traffic != nil {
		q.traffic.sent += uint64(r.sent)
		q.next.Store(q.traffic.sent)
	}
}
