package audit

import (
	"cmp"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/tenantname"
)

const (
	// mergeWindow is the period within which duplicate rejections are merged into one record.
	mergeWindow = time.Minute

	// The following constants limit the number of distinct rejections that are recorded per mergeWindow.
	// Rejections beyond a limit are only counted, in a summary record.

	// maxAnonymous limits the distinct rejections of all anonymous callers together.
	maxAnonymous = 1000
	// maxNamed limits the distinct rejections of all authenticated callers together.
	maxNamed = 10_000
	// maxPerSender limits the distinct rejections of one sender.
	maxPerSender = 250

	// maxTenantSummaries limits the summaries per mergeWindow that name both a sender and a tenant.
	maxTenantSummaries = 10_000
)

// Anonymous is the caller name for requests without valid credentials.
const Anonymous = "anonymous"

// A Rejection describes a rejected call. Successful calls that are audited, such as exports, also use this
// type, with a different Kind.
type Rejection struct {
	Call
	// Kind is the kind of the record. The default is Rejected.
	Kind Kind
	// Incarnation is the incarnation of the call's tenant, or 0 if that tenant does not exist.
	Incarnation uint64
	Address     string
	Method      string // SERVICE/METHOD, or the pattern of an HTTP path
	Code        string // UNAUTHENTICATED, PERMISSION_DENIED or RESOURCE_EXHAUSTED
	Reason      string
	// Detail distinguishes errors that have the same reason. It is not recorded, but rejections with
	// different details are not merged.
	Detail string
	// Message is the error message. Rejections that differ only in their messages are merged.
	Message string
	// CorrelationID is the request's X-Request-Id. If rejections are merged, only the first ID is recorded.
	CorrelationID string
}

// A rejectionKey holds the fields that must be equal for two rejections to be merged.
type rejectionKey struct {
	kind        Kind
	incarnation uint64
	caller      string
	tenant      string
	event       string
	address     string
	method      string
	code        string
	reason      string
	detail      string
}

func (r *Rejection) key() rejectionKey {
	return rejectionKey{
		kind:        r.Kind,
		incarnation: r.Incarnation,
		caller:      r.Caller,
		tenant:      r.Tenant,
		event:       string(r.Event),
		address:     r.Address,
		method:      r.Method,
		code:        r.Code,
		reason:      r.Reason,
		detail:      r.Detail,
	}
}

// A sender identifies the source of rejected calls for the per-sender limit. An authenticated caller is
// identified by its name, and an anonymous caller by its address.
type sender struct{ name, address string }

func (r *Rejection) sender() sender {
	if r.Caller == "" || r.Caller == Anonymous {
		return sender{address: r.Address}
	}
	return sender{name: r.Caller}
}

// A CallRecorder records rejected calls and merges duplicates. The first occurrence of a rejection is
// recorded immediately. Duplicates are counted, and get a single record when the current mergeWindow ends. A
// CallRecorder is safe for concurrent use.
type CallRecorder struct {
	// options configures the recorder. Its Size is only the part of the trail that is set aside for calls.
	options Options
	save    func(*Record)

	// mu guards the fields below.
	mu sync.Mutex
	// repeats counts the duplicates of each rejection that was recorded in the current window.
	repeats map[rejectionKey]*Record
	// bySender counts the distinct rejections of each sender in the current window.
	bySender map[sender]int
	// named and anonymous count the distinct rejections in the current window, for authenticated and
	// anonymous callers respectively.
	named, anonymous int
	// tenantSummaries counts the summaries in the current window that name both a sender and a tenant.
	tenantSummaries int
	// anonymousBytes estimates how much of maxAnonymousBytes has been used. It decays over time.
	anonymousBytes int64
	// last is the position of the last record that was written.
	last uint64
}

const (
	maxEvent   = 64 << 10 // bytes; longer events are left out
	maxMessage = 1 << 10  // bytes; longer messages are truncated
)

// NewCallRecorder returns a recorder that passes each record to save, one at a time. o describes the whole
// trail. The caller must call Run.
func NewCallRecorder(o Options, save func(*Record)) *CallRecorder {
	o = o.WithDefaults()
	_, o.Size = o.Sizes()
	return &CallRecorder{options: o, save: save, repeats: map[rejectionKey]*Record{}, bySender: map[sender]int{}}
}

// Rejected records a rejected call.
func (t *Trail) Rejected(r Rejection) {
	if t != nil {
		t.calls.Add(&r, t.rejected.Now())
	}
}

// saveCall appends r to the log of rejected calls. It is the save callback of t.calls.
func (t *Trail) saveCall(r *Record) {
	p := r.position()
	t.rejected.append(p, r.Time, AppendLine(nil, r))
	t.rejected.markComplete(p.at)
}

// Trim drops an oversized event and truncates an oversized message, as recording r would do.
func (r *Rejection) Trim() {
	if len(r.Event) > maxEvent {
		r.Event = nil
	}
	if len(r.Message) > maxMessage {
		r.Message = strings.Clone(r.Message[:maxMessage])
	}
	r.Message = strings.ToValidUTF8(r.Message, "")
}

// Add records rejection, which happened at the time now. If an identical rejection was already recorded in this
// window, Add only counts it. Add may modify rejection.
func (r *CallRecorder) Add(rejection *Rejection, now time.Time) {
	rejection.Trim()
	now = now.UTC()

	r.mu.Lock()
	defer r.mu.Unlock()
	rejection.Kind = cmp.Or(rejection.Kind, Rejected)
	// Apply the limits only to rejections, so that a flood of them cannot hide an event such as an export.
	if rejection.Kind == Rejected && r.repeats[rejection.key()] == nil {
		rejection = r.limit(rejection)
	}

	key := rejection.key()
	if repeated := r.repeats[key]; repeated != nil {
		repeated.Count++
		if repeated.Count == 1 {
			repeated.Time = now
		}
		repeated.Last = now
		return
	}

	record := Record{
		Kind:          rejection.Kind,
		Time:          now,
		Tenant:        rejection.Tenant,
		Incarnation:   rejection.Incarnation,
		Caller:        rejection.Caller,
		Address:       rejection.Address,
		Event:         rejection.Event,
		Node:          r.options.Node,
		Method:        rejection.Method,
		Code:          rejection.Code,
		Reason:        rejection.Reason,
		Message:       rejection.Message,
		Count:         1,
		CorrelationID: rejection.CorrelationID,
		Organizations: readersOf(rejection.Event),
	}
	r.write(record)

	// From now on, the record counts only duplicates.
	record.Count = 0
	record.CorrelationID = ""
	r.repeats[key] = &record
}

// limit applies the limits to a rejection that is new in this window. It returns the rejection if it can be recorded
// individually. Otherwise it returns the summary that it should be counted in. Anonymous callers have separate
// limits, so they cannot crowd out the rejections of authenticated callers. r.mu must be held.
func (r *CallRecorder) limit(rejection *Rejection) *Rejection {
	source := rejection.sender()
	switch {
	case source.name != "" && r.named >= maxNamed, source.name == "" && (r.anonymous >= maxAnonymous || r.anonymousBytes >= r.maxAnonymousBytes()):
		return summaryOf(rejection, sender{})
	case r.bySender[source] >= maxPerSender:
		return r.summaryFor(rejection, source)
	case source.name != "":
		r.named++
	default:
		r.anonymous++
		// Charge for two records, because any duplicates will need a second record later.
		r.anonymousBytes += int64(2 * (recordBytes + len(rejection.Event) + len(rejection.Message) + len(rejection.CorrelationID)))
	}
	r.bySender[source]++
	return rejection
}

// summaryFor returns the summary that counts a rejection whose sender has exceeded maxPerSender. To bound the number
// of summaries, it stops distinguishing senders once the window has maxTenantSummaries of them. r.mu must be
// held.
func (r *CallRecorder) summaryFor(rejection *Rejection, source sender) *Rejection {
	summary := summaryOf(rejection, source)
	switch {
	case summary.Tenant == "" || r.repeats[summary.key()] != nil:
		return summary
	case r.tenantSummaries >= maxTenantSummaries:
		return summaryOf(rejection, sender{})
	}
	r.tenantSummaries++
	return summary
}

// summaryOf returns the summary that represents r and similar rejections from source.
//
// For an authenticated caller, the summary keeps the tenant's name. Otherwise the caller could hide from the
// tenant's auditors by exceeding a limit. The name is dropped in two cases:
//   - The tenant does not exist. This bounds the number of summaries.
//   - The tenant is reserved. Its readers expect records in a specific format.
func summaryOf(r *Rejection, source sender) *Rejection {
	summary := &Rejection{
		Call:    Call{Caller: source.name},
		Kind:    Rejected,
		Address: source.address,
		Code:    r.Code,
		Reason:  summaryReason,
		Message: "more calls than can be recorded one by one",
	}
	if r.sender().name != "" && r.Incarnation != 0 && !tenantname.Name(r.Tenant).IsReserved() {
		summary.Tenant = r.Tenant
		summary.Incarnation = r.Incarnation
	}
	return summary
}

// recordBytes is the estimated size of a record's line, not counting its event, message and correlation ID.
const recordBytes = 300

// maxAnonymousBytes returns the space that anonymous callers may use in a burst, which is a quarter of
// the log. The allowance refills once per retention period. Anonymous callers therefore cannot fill the
// log and push out the records of other callers.
func (r *CallRecorder) maxAnonymousBytes() int64 { return r.options.Size / 4 }

// write saves a record. It uses the current time as the record's position, adjusted if necessary to keep
// positions strictly increasing. r.mu must be held.
func (r *CallRecorder) write(record Record) {
	r.last = max(r.last+1, uint64(r.options.Now().UnixNano()))
	record.ID = idOf(r.options.Node, position{at: r.last})
	r.save(&record)
}

// Flush ends the current mergeWindow. It records the duplicates that were counted, and resets the limits.
func (r *CallRecorder) Flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, repeated := range r.repeats {
		if repeated.Count > 0 {
			r.write(*repeated)
		}
	}
	r.repeats = map[rejectionKey]*Record{}
	r.bySender = map[sender]int{}
	r.named, r.anonymous = 0, 0
	r.tenantSummaries = 0
	// Refill this window's share of the allowance for anonymous callers.
	r.anonymousBytes = max(r.anonymousBytes-r.maxAnonymousBytes()/max(int64(r.options.Keep/mergeWindow), 1), 0)
}

// Run calls Flush every minute until stop is closed, and then once more.
func (r *CallRecorder) Run(stop <-chan struct{}) {
	tick := time.NewTicker(mergeWindow)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			r.Flush()
		case <-stop:
			r.Flush()
			return
		}
	}
}

// summaryReason is the reason in a summary record, which counts rejections that were too numerous to record
// individually. No real error has this reason.
const summaryReason = "OTHERS"
