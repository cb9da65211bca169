package bench

import (
	"errors"
	"fmt"
	"hash/maphash"
	"sync/atomic"

	"github.com/pemba-authz/pemba/internal/decisionlog"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// maxPermissions limits the histograms of a run.
const maxPermissions = 10_000

// traffic holds questions about a user's own data. No reference knows their answers, and nothing
// may be written beside them.
type traffic struct {
	questions   []Question
	permissions []string // "type#permission"
	distinct    int
	asked       uint64 // in all runs so far, without echoes
}

// detail is the part of a Question that only traffic has. Equal questions share it.
type detail struct {
	permission int // index in traffic.permissions
	context    string
	contextual []tuple.Tuple
	reads      atomic.Int64 // the most of any answer, or else notAnswered or onlyCached
}

// Values of detail.reads.
const (
	notAnswered = -2
	onlyCached  = -1
)

// recordWork records the cost of an answer, and reports whether it came from the cache.
func (d *detail) recordWork(w *pb.Work) (isCached bool) {
	reads := int64(w.GetReads())
	if reads == 0 && w.GetSteps() == 0 {
		reads = onlyCached
	}
	raise(&d.reads, reads)
	return reads == onlyCached
}

// NewTraffic returns the checks of lines as questions, which repeat in this order.
func NewTraffic(lines []decisionlog.Line) (*Questions, error) {
	if len(lines) == 0 {
		return nil, errors.New("there are no checks")
	}
	t := &traffic{questions: make([]Question, len(lines))}
	permissions, details, seed := map[string]int{}, map[uint64]*detail{}, maphash.MakeSeed()
	for i, l := range lines {
		name := l.Object.Type + "#" + l.Permission
		if _, ok := permissions[name]; !ok {
			permissions[name], t.permissions = len(t.permissions), append(t.permissions, name)
		}
		if len(t.permissions) > maxPermissions {
			return nil, fmt.Errorf("the checks have more than %d permissions; use fewer lines", maxPermissions)
		}
		q := Question{Object: l.Object, Permission: l.Permission, Subject: l.Subject}
		key := maphash.String(seed, fmt.Sprintln(q, l.Context, l.Contextual))
		if details[key] == nil {
			details[key] = &detail{permission: permissions[name], context: l.Context, contextual: l.Contextual}
			details[key].reads.Store(notAnswered)
		}
		q.detail = details[key]
		t.questions[i] = q
	}
	t.distinct = len(details)
	return &Questions{traffic: t, total: uint64(len(lines))}, nil
}

// context returns the context of q as JSON, "" = none.
func (q *Question) context() string {
	if q.detail == nil {
		return ""
	}
	return q.detail.context
}

func (q *Question) contextualTuples() (all []*pb.Tuple) {
	if q.detail != nil {
		for _, t := range q.detail.contextual {
			all = append(all, tupleMessage(t))
		}
	}
	return all
}

// resumeAfter makes the next run continue after the questions that r has asked. Callers also take
// questions that they never send, and echoes take some, too.
func (q *Questions) resumeAfter(r *Result) {
	if q.traffic != nil {
		q.traffic.asked += uint64(r.asked)
		q.next.Store(q.traffic.asked)
	}
}
