package datacmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/authz"
)

// pausePerStore lengthens the pause between two polls of a store. A poll has two requests, so an idle
// source gets at most 100 a second.
const pausePerStore = 20 * time.Millisecond

// moveStores copies the stores of an OpenFGA one after the other, and follows all that it has copied.
// A store that fails does not stop the others.
func moveStores(ctx context.Context, env *cli.Env, o *moveOptions) error {
	client := &openFGAClient{url: strings.TrimSuffix(o.openfga, "/"), timeout: env.Timeout}
	var err error
	if client.http, client.key, err = o.HTTPClient(o.openfga); err != nil {
		return err
	}
	defer client.http.CloseIdleConnections()
	if o.store != "" && !authz.ValidULID(o.store) {
		return fmt.Errorf("--store %q: expected the ID of a store, such as 01ARZ3NDEKTSV4RRFFQ69G5FAV", o.store)
	}
	stores, err := client.stores(ctx, o.store)
	switch {
	case err != nil:
		return err
	case len(stores) == 0:
		return fmt.Errorf("%s has no stores that the key may read", client.url)
	case len(stores) == 1:
		return moveStore(ctx, env, client, stores[0], o.follow, 0, func(phase string) { fmt.Fprintln(env.Err, phase) })
	}
	var (
		moves             sync.WaitGroup
		mu                sync.Mutex // guards failed and differing
		failed, differing int
		isFollowing       atomic.Bool
		sayComparing      = sync.OnceFunc(func() { fmt.Fprintln(env.Err, phaseComparing) })
	)
	for i, st := range stores {
		if ctx.Err() != nil {
			moves.Wait()
			failed += len(stores) - i
			break
		}
		copied := make(chan struct{})
		moves.Go(func() {
			done := sync.OnceFunc(func() { close(copied) })
			defer done()
			err := moveStore(ctx, env, client, st, o.follow, time.Duration(len(stores))*pausePerStore, func(phase string) {
				if phase == phaseComparing {
					sayComparing()
					return
				}
				isFollowing.Store(true)
				done()
			})
			mu.Lock()
			defer mu.Unlock()
			if errors.As(err, new(cli.ExitStatus)) {
				differing++
			} else if err != nil {
				failed++
				fmt.Fprintf(env.Err, "store %s: %s\n", st.GetId(), cli.FormatError(err))
				if hint := (*cli.HintError)(nil); errors.As(err, &hint) {
					fmt.Fprintln(env.Err, hint.Hint)
				}
			}
		})
		<-copied
	}
	if isFollowing.Load() && ctx.Err() == nil { // only now may the user interrupt
		fmt.Fprintln(env.Err, phaseFollowing)
	}
	moves.Wait()
	if failed > 0 {
		err = fmt.Errorf("%d of %d stores were not moved; repeat the command for these with --store", failed, len(stores))
	} else if differing > 0 {
		err = cli.ExitStatus(cli.ExitNo)
	}
	return cli.AfterSignal(err)
}

// moveStore moves one store to the tenant that its ID names. Until ctx ends, it adds extraPause between
// two polls.
func moveStore(ctx context.Context, env *cli.Env, client *openFGAClient, st *fga.Store, follow bool, extraPause time.Duration, announce func(phase string)) error {
	if !authz.ValidULID(st.GetId()) {
		return fmt.Errorf("the source has a store with the invalid ID %q", st.GetId())
	}
	own := *env
	own.Tenant = st.GetId()
	servers, err := own.Dial()
	if err != nil {
		return err
	}
	defer servers.Close()
	source := &openFGASource{
		io: env.IO, client: client, store: st, target: servers, copied: map[string][sha256.Size]byte{}, extraPause: extraPause, stopped: ctx.Done(),
	}
	defer source.close()
	m := &move{env: &own, servers: servers, source: source, announce: announce}
	m.write = func(ctx context.Context, updates []update) error {
		token, err := source.write(ctx, updates)
		if token != "" {
			m.token = token
		}
		return err
	}
	return m.run(ctx, follow)
}
