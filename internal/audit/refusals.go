package audit

import (
	"cmp"
	"strings"
	"sync"
	"time"
)

const (
	mergeWindow = time.Minute // equal refusals within this time become one record
	maxRefusals = 1000        // different ones of anonymous callers within this time; the others are one record
	maxNamed    = 10_000      // the same for callers with a name
	maxOfClient = 250         // those of one name, or without a name of one address; its others are one record
)

// Anonymous is the caller of requests without valid credentials.
const Anonymous = "anonymous"

// Refusal is a refused call, or another call that is recorded like one.
type Refusal struct {
	Call
	Kind        Kind   // "" = Refused
	Incarnation uint64 // of Tenant; 0 = there is none
	Address     string
	Method      string // SERVICE/METHOD, or the pattern of an HTTP path
	Code        string // UNAUTHENTICATED, PERMISSION_DENIED or RESOURCE_EXHAUSTED
	Reason      string
	Message     string // may differ between equal refusals
}

// refusalKey tells refusals apart.
type refusalKey struct {
	kind                                                 Kind
	incarnation                                          uint64
	caller, tenant, event, address, method, code, reason string
}

func (c *Refusal) key() refusalKey {
	return refusalKey{c.Kind, c.Incarnation, c.Caller, c.Tenant, string(c.Event), c.Address, c.Method, c.Code, c.Reason}
}

// A sender has a limit of different refusals: a caller with a name, or the address of anonymous ones.
type sender struct{ name, address string }

func (c *Refusal) sender() sender {
	if c.Caller == "" || c.Caller == Anonymous {
		return sender{address: c.Address}
	}
	return sender{name: c.Caller}
}

// refusals counts refused calls. The first of its kind is recorded at once, and the number of
// those that follow within a minute at its end.
type refusals struct {
	node string
	log  *log

	mu               sync.Mutex
	since            map[refusalKey]*Record // guarded by mu; those that follow a recorded one
	of               map[sender]int         // guarded by mu; number of refused calls in since
	named, anonymous int                    // guarded by mu; the same for all senders with and without a name
	anonymousBytes   int64                  // guarded by mu; bytes of anonymous refusals that count against maxAnonymousBytes
	last             uint64                 // guarded by mu; position of the last record
}

const (
	maxEvent   = 64 << 10 // bytes; longer events are left out
	maxMessage = 1 << 10  // bytes; longer messages are cut
)

// Refused records a refused call.
func (t *Trail) Refused(r Refusal) {
	if t == nil {
		return
	}
	if len(r.Event) > maxEvent {
		r.Event = nil
	}
	r.Message = strings.ToValidUTF8(r.Message[:min(len(r.Message), maxMessage)], "")
	t.refusals.add(&r)
}

func (r *refusals) add(c *Refusal) {
	now := r.log.Now().UTC()
	r.mu.Lock()
	defer r.mu.Unlock()
	// Other kinds are of callers with rights, whom refused calls must not hide.
	if c.Kind = cmp.Or(c.Kind, Refused); c.Kind == Refused && r.since[c.key()] == nil {
		c = r.limit(c)
	}
	key := c.key()
	if repeated := r.since[key]; repeated != nil {
		if repeated.Count++; repeated.Count == 1 {
			repeated.Time = now
		}
		repeated.Last = now
		return
	}
	record := Record{
		Kind: c.Kind, Time: now, Tenant: c.Tenant, Incarnation: c.Incarnation, Caller: c.Caller, Address: c.Address, Event: c.Event,
		Node: r.node, Method: c.Method, Code: c.Code, Reason: c.Reason, Message: c.Message, Count: 1,
	}
	r.write(record)
	record.Count = 0
	r.since[key] = &record
}

// limit counts a new refusal and returns it, or above a limit the one that counts all others.
// Anonymous callers have their own limits, so they cannot hide callers with a name. r.mu is held.
func (r *refusals) limit(c *Refusal) *Refusal {
	from := c.sender()
	others := &Refusal{Kind: Refused, Code: c.Code, Reason: summaryReason, Message: "more calls than can be recorded one by one"}
	switch {
	case from.name != "" && r.named >= maxNamed, from.name == "" && (r.anonymous >= maxRefusals || r.anonymousBytes >= r.maxAnonymousBytes()):
		return others
	case r.of[from] >= maxOfClient:
		others.Caller, others.Address = from.name, from.address
		return others
	case from.name != "":
		r.named++
	default:
		r.anonymous++
		r.anonymousBytes += int64(2 * (recordBytes + len(c.Event) + len(c.Message))) // with the record of its repetitions
	}
	r.of[from]++
	return c
}

// recordBytes estimates a line without its event and message.
const recordBytes = 300

// maxAnonymousBytes is a quarter of the log. Anonymous callers may write that much at once, and as much again in
// the time for which records are kept, so they cannot make the log delete the records of others.
func (r *refusals) maxAnonymousBytes() int64 { return r.log.Size / 4 }

// write appends a record. Its position is the time of writing, or later, since positions
// are unique and ascend.
func (r *refusals) write(record Record) {
	r.last = max(r.last+1, uint64(r.log.Now().UnixNano()))
	p := position{at: r.last}
	record.ID = idOf(r.node, p)
	r.log.append(p, record.Time, appendLine(nil, &record))
	r.log.complete(p.at)
}

// flush records how many refusals have followed the recorded ones.
func (r *refusals) flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, repeated := range r.since {
		if repeated.Count > 0 {
			r.write(*repeated)
		}
	}
	r.since, r.of, r.named, r.anonymous = map[refusalKey]*Record{}, map[sender]int{}, 0, 0
	r.anonymousBytes = max(r.anonymousBytes-r.maxAnonymousBytes()/max(int64(r.log.Keep/mergeWindow), 1), 0)
}

// run flushes every minute and when stop is closed.
func (r *refusals) run(stop <-chan struct{}) {
	tick := time.NewTicker(mergeWindow)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			r.flush()
		case <-stop:
			r.flush()
			return
		}
	}
}

// summaryReason stands in for the reasons of refused calls that are counted in one record because
// there are too many different ones. No error has this reason.
const summaryReason = "OTHERS"
