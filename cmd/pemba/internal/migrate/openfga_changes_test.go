package migrate

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/test/harness"
)

// A racingStore is an OpenFGA store whose transactions commit in the order that a test chooses. The trial against
// the real OpenFGA meets such races only by chance.
type racingStore struct {
	mu sync.Mutex
	// log has a change for each transaction that has begun. It is nil until the transaction commits.
	log     []*fga.TupleChange
	viewers map[string]bool
	reads   int
}

// begin begins a transaction, and returns the function that commits it.
func (s *racingStore) begin(op fga.TupleOperation, user string) (commit func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := len(s.log)
	s.log = append(s.log, nil)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.log[i] = &fga.TupleChange{TupleKey: viewerKey(user), Operation: op, Timestamp: timestamppb.Now()}
		if op == fga.TupleOperation_TUPLE_OPERATION_WRITE {
			s.viewers[user] = true
		} else {
			delete(s.viewers, user)
		}
	}
}

func viewerKey(user string) *fga.TupleKey {
	return &fga.TupleKey{Object: "doc:a", Relation: "viewer", User: "user:" + user}
}

func (s *racingStore) RoundTrip(r *http.Request) (*http.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var reply proto.Message = &fga.ReadAuthorizationModelsResponse{}
	switch {
	case strings.HasSuffix(r.URL.Path, "/changes"):
		page := &fga.ReadChangesResponse{}
		start, _ := strconv.Atoi(r.URL.Query().Get("continuation_token"))
		for i := start; i < len(s.log) && len(page.Changes) < 2; i++ {
			if s.log[i] != nil {
				page.Changes = append(page.Changes, s.log[i])
				page.ContinuationToken = strconv.Itoa(i + 1)
			}
		}
		reply = page
	case strings.HasSuffix(r.URL.Path, "/read"):
		s.reads++
		request, page := &fga.ReadRequest{}, &fga.ReadResponse{}
		body, _ := io.ReadAll(r.Body)
		if err := protojson.Unmarshal(body, request); err != nil {
			return nil, err
		}
		if user := strings.TrimPrefix(request.GetTupleKey().GetUser(), "user:"); s.viewers[user] {
			page.Tuples = []*fga.Tuple{{Key: viewerKey(user)}}
		}
		reply = page
	}
	w := httptest.NewRecorder()
	_, err := w.WriteString(protojson.Format(reply))
	return w.Result(), err
}

// marked returns a source for the store, with a mark at its current position.
func (s *racingStore) marked(t *testing.T) *openFGASource {
	c := &openFGAClient{url: "http://source", http: &http.Client{Transport: s}, timeout: time.Minute, counters: &counters{}}
	source := &openFGASource{client: c, store: &fga.Store{Id: "store"}, reporter: silentReporter{}}
	harness.NoError(t, source.mark(t.Context()))
	return source
}

func TestHasChanged_FindsChangesThatDoNotFollowTheMark(t *testing.T) {
	store := &racingStore{viewers: map[string]bool{}}
	commit := store.begin(fga.TupleOperation_TUPLE_OPERATION_DELETE, "ann")
	store.begin(fga.TupleOperation_TUPLE_OPERATION_WRITE, "bob")()
	source := store.marked(t)
	expect := func(situation string, want bool) {
		if got := harness.Must(source.hasChanged(t.Context(), nil)); got != want {
			t.Errorf("%s: got %t, want %t", situation, got, want)
		}
	}
	expect("no change", false)
	commit()
	expect("a late commit", true)
	source = store.marked(t)
	expect("a new mark", false)
	source.newestTuple = time.Now().Add(5 * time.Second)
	expect("a tuple that the log does not show yet", true)
}

func TestWatch_CopiesTransactionsThatCommitOutOfOrder(t *testing.T) {
	const write, remove = fga.TupleOperation_TUPLE_OPERATION_WRITE, fga.TupleOperation_TUPLE_OPERATION_DELETE
	for name, test := range map[string]struct {
		// run calls wait to let the copy poll.
		run   func(s *racingStore, wait func(time.Duration))
		reads int
	}{
		"in order": {reads: 0, run: func(s *racingStore, _ func(time.Duration)) {
			for _, user := range []string{"ann", "bob", "cat"} {
				s.begin(write, user)()
			}
		}},
		"a revocation appears behind the position": {reads: 1, run: func(s *racingStore, wait func(time.Duration)) {
			s.begin(write, "ann")()
			wait(time.Minute)
			slow := s.begin(remove, "ann")
			s.begin(write, "bob")()
			wait(3 * time.Second)
			slow()
		}},
		"late writes fill whole pages": {reads: 20, run: func(s *racingStore, wait func(time.Duration)) {
			s.begin(write, "ann")()
			var slow []func()
			for i := range 20 {
				slow = append(slow, s.begin(write, strconv.Itoa(i)))
			}
			s.begin(write, "bob")()
			wait(time.Second)
			for _, commit := range slices.Backward(slow) {
				commit()
			}
		}},
		"a revocation precedes its grant in the log": {reads: 1, run: func(s *racingStore, _ func(time.Duration)) {
			slow := s.begin(remove, "ann")
			s.begin(write, "ann")()
			slow()
		}},
		"a tuple keeps changing": {reads: 1, run: func(s *racingStore, wait func(time.Duration)) {
			for range 30 {
				s.begin(write, "ann")()
				wait(time.Second)
				s.begin(remove, "ann")()
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := &racingStore{viewers: map[string]bool{}}
				source := store.marked(t)
				ctx, cancel := context.WithCancel(t.Context())
				copied := map[string]bool{}
				var watch sync.WaitGroup
				watch.Go(func() {
					_ = source.watch(ctx, func(c change) error {
						for _, u := range c.updates {
							copied[u.Tuple.Subject.ID] = true
							if u.Op == bulk.OpDelete {
								delete(copied, u.Tuple.Subject.ID)
							}
						}
						return nil
					})
				})

				wait := func(d time.Duration) { <-time.After(d) }
				test.run(store, wait)
				wait(settleTime + time.Second)
				cancel()
				watch.Wait()

				if diff := cmp.Diff(store.viewers, copied); diff != "" {
					t.Errorf("the copy differs (-source +copy):\n%s", diff)
				}
				if store.reads != test.reads || len(source.log.recent) > 0 {
					t.Errorf("got %d reads and %d remembered tuples, want %d and none", store.reads, len(source.log.recent), test.reads)
				}
			})
		})
	}
}
