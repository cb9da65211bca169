package migrate

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	fga "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
)

// OpenFGA holds the connection settings for the HTTP API of an OpenFGA server.
type OpenFGA struct {
	// URL is the base URL of the API.
	URL string

	// HTTP sends the requests, and adds the key if the server needs one. It is required.
	HTTP *http.Client
}

// FromOpenFGA migrates the OpenFGA store with the given ID, or all OpenFGA stores if id is empty. Each is
// copied to a tenant whose name is the store's ID. Copies made by earlier calls are brought up to date.
//
// FromOpenFGA returns one Result for each OpenFGA store, sorted by ID. The failure of one does not stop the
// others. It returns an error if there is nothing to migrate.
func FromOpenFGA(ctx context.Context, c *client.Client, server OpenFGA, id string, config Config) ([]Result, error) {
	if id != "" && !authz.ValidULID(id) {
		return nil, fmt.Errorf("--store-id %q: expected the ID of a store, such as 01ARZ3NDEKTSV4RRFFQ69G5FAV", id)
	}

	g := newMigration(c, config)
	from := &openFGAClient{url: strings.TrimSuffix(server.URL, "/"), http: server.HTTP, timeout: config.Timeout, counters: &g.counters}
	g.server = sourceServer{id: sourceID(openFGAPrefix, from.url), allStores: id == ""}
	g.server.list = func(ctx context.Context, known []string) (map[string]source, error) {
		stores, err := findStores(ctx, from, g.server.allStores, known)
		if err != nil {
			return nil, err
		}
		from.storeCount.Store(int64(len(stores)))
		sources := map[string]source{}
		for tenant, st := range stores {
			sources[tenant] = &openFGASource{client: from, store: st, reporter: config.Reporter}
		}
		return sources, nil
	}
	if id != "" {
		g.add(id)
	}

	results, err := g.run(ctx)
	switch {
	case err != nil:
		return nil, err
	case len(results) > 0:
		return results, nil
	case id != "":
		return nil, fmt.Errorf("%s has no store %s", from.url, id)
	}
	return nil, fmt.Errorf("%s has no stores that the key may read", from.url)
}

// findStores looks up the given OpenFGA store IDs, and returns the stores that still exist, keyed by ID. If
// allStores is true, it also returns all other stores on the server.
func findStores(ctx context.Context, c *openFGAClient, allStores bool, known []string) (map[string]*fga.Store, error) {
	found := map[string]*fga.Store{}
	if allStores {
		stores, err := c.stores(ctx)
		if err != nil {
			return nil, err
		}
		for _, st := range stores {
			if !authz.ValidULID(st.GetId()) {
				return nil, fmt.Errorf("the source has a store with the invalid ID %q", st.GetId())
			}
			found[st.GetId()] = st
		}
	}

	// A paginated listing can skip a store while other stores are being deleted. Request each missing store
	// directly to confirm that it is gone.
	for _, id := range known {
		if found[id] != nil {
			continue
		}
		st := &fga.Store{}
		switch err := c.call(ctx, "/stores/"+id, nil, st); {
		case err == nil:
			found[id] = st
		case codeOf(err) != fga.NotFoundErrorCode_store_id_not_found.String():
			return nil, err
		}
	}
	return found, nil
}
