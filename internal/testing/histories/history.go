//go:build linux

package histories

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/graph"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// timestamp is the time since the start of a history in nanoseconds, monotonic.
type timestamp int64

// never is the end time of an operation without a known end.
const never = timestamp(math.MaxInt64)

// outcome is a client's knowledge about a write.
type outcome uint8

const (
	unknown outcome = iota // it may have taken effect, or still may
	done                   // it took effect at a known revision
	refused                // it did not and will not take effect
)

func (o outcome) String() string { return [...]string{"unknown", "done", "refused"}[o] }

// level is a consistency level.
type level uint8

const (
	anyLevel level = iota
	atLeast
	exactly
	latest
)

func (l level) String() string { return [...]string{"any", "at least", "exactly", "latest"}[l] }

// operation contains the common fields of all recorded operations.
type operation struct {
	client    int
	node      string // the last node asked
	call, ret timestamp
	rev       uint64 // revision of the answer's view, or of a successful write
}

// update is one change of one tuple.
type update struct {
	key     tuple.Key
	content content
	create  bool // must fail if the tuple exists
}

// content is a tuple without its key. The zero value means that the tuple does not
// exist.
type content struct {
	present bool
	caveat  string
	context string
	expires int64
}

func contentOf(t tuple.Tuple) content { return content{true, t.Caveat, t.Context, t.Expires} }

// of returns the tuple of key with content c.
func (c content) of(key tuple.Key) tuple.Tuple {
	return tuple.Tuple{Object: key.Object, Relation: key.Relation, Subject: key.Subject, Caveat: c.caveat, Context: c.context, Expires: c.expires}
}

func (c content) String() string {
	if !c.present {
		return "absent"
	}
	return fmt.Sprint("present", strings.TrimPrefix(c.of(tuple.Key{}).String(), tuple.Key{}.String()))
}

// write is one atomic write. It may have been sent several times.
type write struct {
	operation
	request   *pb.WriteRequest
	updates   []update
	outcome   outcome
	exists    bool // refused because a tuple exists, which reveals the state
	abandoned bool // the client gave up
}

// read is the result of reading all registers.
type read struct {
	operation
	level  level
	at     uint64 // revision of the token that was sent
	values map[string]string
}

// checkResult is the answer to one question.
type checkResult struct {
	operation
	level    level
	at       uint64
	question graph.Question // including the time that the answer reports
	decision pb.Decision
	stale    time.Duration // maximum age of a replica's own answer; 0 = asked a node
}

// revision holds the changes of one revision, as reported by a watch.
type revision struct {
	rev     uint64
	changes map[tuple.Key]content
}

// watchedChanges is what one watcher has received, beginning after first.
type watchedChanges struct {
	name      string
	first     uint64
	revisions []revision
	moves     int         // number of times it resumed on another node
	seen      []timestamp // only subscribers: arrival time of each revision
	ended     timestamp   // only subscribers: time when it stopped
}

// statusReport is a node's status at one time.
type statusReport struct {
	node    string
	at      timestamp
	term    uint64
	leads   bool
	applied uint64
}

// history records everything that clients observe. Its methods are safe for
// concurrent use. Read the fields only after all clients have stopped.
type history struct {
	began time.Time

	mu         sync.Mutex // guards the fields below
	writes     []*write
	reads      []*read
	checks     []*checkResult
	watches    []*watchedChanges
	statuses   []statusReport
	tenants    []*ownTenant
	backups    []*backupContent
	violations []string // evident violations, in words
}

func (h *history) now() timestamp { return timestamp(time.Since(h.began)) }

func (h *history) addWrite(w *write) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.writes = append(h.writes, w)
}

func (h *history) addRead(r *read) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reads = append(h.reads, r)
}

func (h *history) addCheck(a *checkResult) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checks = append(h.checks, a)
}

func (h *history) addWatched(f *watchedChanges) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.watches = append(h.watches, f)
}

func (h *history) addStatus(s statusReport) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.statuses = append(h.statuses, s)
}

func (h *history) addTenant(e *ownTenant) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tenants = append(h.tenants, e)
}
