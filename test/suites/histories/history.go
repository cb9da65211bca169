//go:build linux

package histories

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// timestamp is the number of nanoseconds since the start of the history, on the monotonic clock.
type timestamp int64

// never is the end time of operations whose real end time is unknown.
const never = timestamp(math.MaxInt64)

// outcome says whether a write took effect, as far as its client knows.
type outcome uint8

const (
	unknown  outcome = iota // the write may have taken effect, or may still do so
	done                    // the write took effect at a known revision
	rejected                // the write did not take effect and never will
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
	node      string    // the ID of the node that received the last attempt
	call, ret timestamp // when the operation started and when it returned
	rev       uint64    // the revision that the operation read or wrote
}

// update is one change of one tuple.
type update struct {
	key     tuple.Key
	content content
	create  bool // the update must fail if the tuple exists
}

// content holds the non-key fields of a tuple. The zero value means that the tuple does not exist.
type content struct {
	present bool
	caveat  string
	context string
	expires int64
}

func contentOf(t tuple.Tuple) content {
	return content{present: true, caveat: t.Caveat, context: t.Context, expires: t.ExpireTime.UnixNano()}
}

// withKey combines key and c into a tuple.
func (c content) withKey(key tuple.Key) tuple.Tuple {
	return tuple.Tuple{
		Object:     key.Object,
		Relation:   key.Relation,
		Subject:    key.Subject,
		Caveat:     c.caveat,
		Context:    c.context,
		ExpireTime: unixnano.Expiry(c.expires),
	}
}

func (c content) String() string {
	if !c.present {
		return "absent"
	}
	return fmt.Sprint("present", strings.TrimPrefix(c.withKey(tuple.Key{}).String(), tuple.Key{}.String()))
}

// write is one atomic write. It may have been sent several times.
type write struct {
	operation
	request *pb.WriteRequest
	updates []update
	outcome outcome
	// exists is set if the write was rejected because it tried to create an existing tuple.
	exists bool
	// permission is the permission that an authorized write requires. It is noCheck for a plain write.
	permission registerPermission
	// isDenied is set if an authorized write was rejected because its permission was denied.
	isDenied bool
	// isNoOp is set if the write changed nothing. Such a write may report the revision of an earlier write.
	// This happens when the cluster is out of space, where a redundant deletion or ban succeeds without
	// creating a revision.
	isNoOp bool
	// abandoned is set if the client chose not to retry, so the outcome remains unknown.
	abandoned bool
}

// read is the result of reading all registers.
type read struct {
	operation
	level    level
	tokenRev uint64 // revision of the token that was sent
	values   map[string]string
}

// checkResult records one permission check and its decision.
type checkResult struct {
	operation
	level    level
	tokenRev uint64 // revision of the token that was sent
	// query is the check that was sent. Its Now field holds the decision time from the response.
	query    graph.Query
	decision pb.Decision
	// stale is the staleness limit that applies if a replica or edge served the check locally. It is zero if
	// a cluster node served the check.
	stale time.Duration
}

// revision holds the changes of one revision, as reported by a watch.
type revision struct {
	rev     uint64
	changes map[tuple.Key]content
}

// watchedChanges records the revisions that one watcher has received.
type watchedChanges struct {
	name          string
	first         uint64 // the revision after which the watch began
	revisions     []revision
	reconnections int // the number of reconnections
	// seen holds the arrival time of each revision, and ended is the time when the watcher stopped.
	// Only client.subscribe sets these two fields.
	seen  []timestamp
	ended timestamp
}

// statusReport is a node's status at one time.
type statusReport struct {
	node     string
	time     timestamp
	term     uint64
	isLeader bool
	applied  uint64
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
	tenants    []*clientTenant
	backups    []*backupContent
	violations []string // broken guarantees that were noticed during the run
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

func (h *history) addCheck(result *checkResult) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checks = append(h.checks, result)
}

func (h *history) addWatched(w *watchedChanges) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.watches = append(h.watches, w)
}

func (h *history) addStatus(s statusReport) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.statuses = append(h.statuses, s)
}

func (h *history) addTenant(tenant *clientTenant) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tenants = append(h.tenants, tenant)
}
