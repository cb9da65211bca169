package trial

import (
	"slices"
)

// ErrorWindow is the number of recent requests used to compute a server's error rate. A trial stops if that
// rate is too high.
const ErrorWindow = 100

// An Abort reports that a trial stopped because a server failed too often.
type Abort struct {
	Side Side `json:"server"`

	// Of the server's last Requests requests, Failed is the number that failed. Last is the most recent error
	// message.
	Failed   int    `json:"failed"`
	Requests int    `json:"requests"`
	Last     string `json:"last_error"`
}

func (a *Abort) Error() string { return a.Last }

// An ErrorGroup counts the requests to one server that failed with the same error code, over the whole trial.
type ErrorGroup struct {
	Side      Side   `json:"server"`
	Code      string `json:"code"`
	IsTimeout bool   `json:"timeout"`
	Requests  int    `json:"requests"`

	// Query and Message are the query and the error message of the first failed request.
	Query   string `json:"query"`
	Message string `json:"message"`
}

// An errorLog counts the failures of both servers.
type errorLog struct {
	groups []ErrorGroup

	// recent holds the replies to the last ErrorWindow queries, oldest first.
	recent [][2]reply
}

// record adds both servers' replies to the log. It returns an Abort if a server has now failed too often, and
// otherwise nil.
//
// Real traffic contains some invalid queries. If the peer rejects a query as invalid, neither server's
// rejection counts toward maxErrors. Such rejections stop the trial only if every request in the window has
// failed.
func (l *errorLog) record(q *Query, replies [2]reply, maxErrors float64) *Abort {
	l.recent = append(l.recent[max(0, len(l.recent)+1-ErrorWindow):], replies)
	var abort *Abort
	for _, side := range []Side{Pemba, Peer} {
		failure := replies[side].failure
		if failure == nil {
			continue
		}
		l.count(side, q, failure)
		failed, serverErrors := 0, 0
		for _, r := range l.recent {
			if r[side].failure != nil {
				failed++
				if !r[Peer].isRejected() || !r[side].isRejected() {
					serverErrors++
				}
			}
		}
		if float64(serverErrors) > maxErrors*ErrorWindow || failed == ErrorWindow {
			abort = &Abort{Side: side, Failed: failed, Requests: len(l.recent), Last: failure.Error()}
		}
	}
	return abort
}

func (l *errorLog) count(side Side, q *Query, f *Failure) {
	isTimeout := f.Kind == TimedOut
	i := slices.IndexFunc(l.groups, func(g ErrorGroup) bool { return g.Side == side && g.Code == f.Code && g.IsTimeout == isTimeout })
	if i < 0 {
		i = len(l.groups)
		l.groups = append(l.groups, ErrorGroup{Side: side, Code: f.Code, IsTimeout: isTimeout, Query: q.String(), Message: f.Message})
	}
	l.groups[i].Requests++
}
