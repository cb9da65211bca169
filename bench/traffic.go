package bench

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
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
	maxReads   atomic.Int64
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

// Traffic describes how questions about a user's data were used.
type Traffic struct {
	Questions int         `json:"questions"`
	Distinct  int         `json:"distinct"`
	Passes    float64     `json:"passes"`         // how often all questions were sent, including warm-ups
	Expensive []Expensive `json:"most_expensive"` // up to ten, by reads
}

// Expensive is a question with the most reads that one of its checks took.
type Expensive struct {
	Question string `json:"question"`
	Reads    int64  `json:"reads"`
}

// Traffic describes the runs so far, nil = the questions are about a population.
func (q *Questions) Traffic() *Traffic {
	const shown = 10
	t := q.traffic
	if t == nil {
		return nil
	}
	var top []Question
	for _, one := range t.questions {
		reads := one.detail.maxReads.Load()
		if reads == 0 || len(top) == shown && reads <= top[shown-1].detail.maxReads.Load() || slices.Contains(top, one) {
			continue
		}
		top = append(top, one)
		slices.SortStableFunc(top, func(a, b Question) int { return cmp.Compare(b.detail.maxReads.Load(), a.detail.maxReads.Load()) })
		top = top[:min(shown, len(top))]
	}
	out := &Traffic{Questions: len(t.questions), Distinct: t.distinct, Passes: float64(t.asked) / float64(len(t.questions))}
	for _, one := range top {
		out.Expensive = append(out.Expensive, Expensive{one.String(), one.detail.maxReads.Load()})
	}
	return out
}

// resumeAfter makes the next run continue after the questions that r has asked. Callers also take
// questions that they never send, and echoes take some, too.
func (q *Questions) resumeAfter(r *Result) {
	if q.traffic != nil {
		q.traffic.asked += uint64(r.asked)
		q.next.Store(q.traffic.asked)
	}
}
