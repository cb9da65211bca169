package migrate

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
)

// OpenFGA says how to reach the HTTP API of an OpenFGA.
type OpenFGA struct {
	// URL is the base URL of the API.
	URL string

	// HTTP sends the requests, and adds the key if the server needs one. It is required.
	HTTP *http.Client
}

// Stores is a selection of OpenFGA stores, with at least one store. Each store moves into the tenant
// that is named by its ID.
type Stores struct {
	client *openFGAClient
	config Config
	stores []*fga.Store
}

// FindStores selects the store with the given ID, or all stores of the server if id is empty. It is
// an error if there is no store.
func FindStores(ctx context.Context, server OpenFGA, id string, config Config) (*Stores, error) {
	if id != "" && !authz.ValidULID(id) {
		return nil, fmt.Errorf("--store %q: expected the ID of a store, such as 01ARZ3NDEKTSV4RRFFQ69G5FAV", id)
	}
	source := &openFGAClient{url: strings.TrimSuffix(server.URL, "/"), http: server.HTTP, timeout: config.Timeout}
	stores, err := source.stores(ctx, id)
	if err != nil {
		return nil, err
	}
	if len(stores) == 0 {
		return nil, fmt.Errorf("%s has no stores that the key may read", source.url)
	}
	return &Stores{client: source, config: config, stores: stores}, nil
}

// Len returns the number of stores.
func (s *Stores) Len() int { return len(s.stores) }

// Move copies the stores one after the other and, with Config.Follow, follows all that it has copied.
// The Reporter is told that Move is following only when the last store has been copied.
//
// A store that fails does not stop the others. Move calls finished with the outcome of each store,
// one call at a time. If ctx ends before the move of a store begins, there is no call for that store.
func (s *Stores) Move(ctx context.Context, c *client.Client, finished func(id string, result Result, err error)) {
	var moves sync.WaitGroup
	var finishing sync.Mutex
	var isFollowing atomic.Bool
	comparing := sync.OnceFunc(s.config.Reporter.Comparing)
	for _, st := range s.stores {
		if ctx.Err() != nil {
			break
		}
		// Each store moves in its own goroutine, which keeps running while it follows. The next store
		// starts when this one begins to follow, or has ended.
		copied := make(chan struct{})
		startNext := sync.OnceFunc(func() { close(copied) })
		config := s.config
		config.Reporter = storeReporter{Reporter: s.config.Reporter, comparing: comparing, following: func() {
			isFollowing.Store(true)
			startNext()
		}}
		moves.Go(func() {
			defer startNext()
			result, err := s.moveStore(ctx, c, st, config)
			finishing.Lock()
			defer finishing.Unlock()
			finished(st.GetId(), result, err)
		})
		<-copied
	}
	if isFollowing.Load() && ctx.Err() == nil {
		s.config.Reporter.Following()
	}
	moves.Wait()
}

// A storeReporter is the Reporter of one store among several. It diverts the reports that all stores
// make together.
type storeReporter struct {
	Reporter
	following, comparing func()
}

func (r storeReporter) Following() { r.following() }

func (r storeReporter) Comparing() { r.comparing() }

// pausePerStore is how much each further store lengthens the pause between two polls of a store. A
// poll makes two requests, so an idle source gets at most 100 requests a second.
const pausePerStore = 20 * time.Millisecond

func (s *Stores) moveStore(ctx context.Context, c *client.Client, st *fga.Store, config Config) (Result, error) {
	if !authz.ValidULID(st.GetId()) {
		return Result{}, fmt.Errorf("the source has a store with the invalid ID %q", st.GetId())
	}
	source := &openFGASource{
		client: s.client, store: st, target: c, reporter: config.Reporter, copiedModels: map[string][sha256.Size]byte{},
		extraPause: time.Duration(len(s.stores)-1) * pausePerStore, finishing: ctx.Done(),
	}
	defer source.close()
	m := &move{client: c, config: config, source: source, result: Result{Tenant: st.GetId()}}
	return m.run(ctx)
}
