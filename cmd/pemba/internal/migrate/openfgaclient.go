package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// openFGAPageSize is the largest page that OpenFGA allows.
	openFGAPageSize = 100

	maxOpenFGAResponseBytes = 256 << 20
)

// openFGAClient reads from the HTTP API of OpenFGA. It is safe for concurrent use.
type openFGAClient struct {
	// url is the base URL, without a final "/".
	url  string
	http *http.Client

	// timeout limits one call, with its repetitions.
	timeout time.Duration
}

// A sourceUnavailableError is a failure of the source after which repeating the call may help.
type sourceUnavailableError struct{ error }

func isSourceUnavailable(err error) bool { return errors.As(err, new(sourceUnavailableError)) }

// call sends request with POST, or a GET if request is nil, and decodes the answer into response. While
// the source is unavailable, it repeats the call until the timeout.
func (c *openFGAClient) call(ctx context.Context, path string, request, response proto.Message) error {
	limitCtx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	for {
		err := c.callOnce(limitCtx, path, request, response)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !isSourceUnavailable(err) || !wait.Sleep(limitCtx, reconnectPause/4):
			name, _, _ := strings.Cut(path, "?")
			return fmt.Errorf("read %s%s: %w", c.url, name, err)
		}
	}
}

func (c *openFGAClient) callOnce(ctx context.Context, path string, request, response proto.Message) (err error) {
	method := http.MethodGet
	var body []byte
	if request != nil {
		method = http.MethodPost
		body, err = protojson.Marshal(request)
		if err != nil {
			return err
		}
	}
	r, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	reply, err := c.http.Do(r)
	if err != nil {
		return sourceUnavailableError{fmt.Errorf("%w; check the URL of the HTTP API, and --from-tls-ca", errors.Unwrap(err))}
	}
	defer reply.Body.Close()
	body, err = io.ReadAll(io.LimitReader(reply.Body, maxOpenFGAResponseBytes))
	if err != nil {
		return sourceUnavailableError{err}
	}
	if reply.StatusCode == http.StatusOK {
		return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(body, response)
	}
	var failure struct{ Message string }
	// The error page of a proxy is not JSON, and then the status must suffice.
	_ = json.Unmarshal(body, &failure)
	err = errors.New(strings.TrimSuffix(reply.Status+": "+failure.Message, ": "))
	switch code := reply.StatusCode; {
	case code == http.StatusUnauthorized || code == http.StatusForbidden:
		return fmt.Errorf("%w; check --from-key-file", err)
	case code == http.StatusTooManyRequests || code >= http.StatusInternalServerError:
		return sourceUnavailableError{err}
	}
	return err
}

func pagePath(path, token string) string {
	return path + "?" + url.Values{"page_size": {strconv.Itoa(openFGAPageSize)}, "continuation_token": {token}}.Encode()
}

// eachPage calls read for each page of a list. read gets the continuation token of the previous page,
// and returns an empty token after the last page.
func eachPage(read func(token string) (next string, err error)) error {
	token, err := read("")
	for token != "" && err == nil {
		token, err = read(token)
	}
	return err
}

// stores returns the store with the given ID, or all stores if id is empty.
func (c *openFGAClient) stores(ctx context.Context, id string) (stores []*fga.Store, err error) {
	if id != "" {
		st := &fga.Store{}
		return []*fga.Store{st}, c.call(ctx, "/stores/"+url.PathEscape(id), nil, st)
	}
	err = eachPage(func(token string) (string, error) {
		page := &fga.ListStoresResponse{}
		err := c.call(ctx, pagePath("/stores", token), nil, page)
		stores = append(stores, page.GetStores()...)
		return page.GetContinuationToken(), err
	})
	return stores, err
}

// models returns the models of a store, newest first.
func (c *openFGAClient) models(ctx context.Context, store string) (models []*fga.AuthorizationModel, err error) {
	err = eachPage(func(token string) (string, error) {
		page := &fga.ReadAuthorizationModelsResponse{}
		err := c.call(ctx, pagePath("/stores/"+store+"/authorization-models", token), nil, page)
		models = append(models, page.GetAuthorizationModels()...)
		return page.GetContinuationToken(), err
	})
	return models, err
}

// newestModel returns the ID of the newest model, or "" if the store has no model.
func (c *openFGAClient) newestModel(ctx context.Context, store string) (string, error) {
	page := &fga.ReadAuthorizationModelsResponse{}
	err := c.call(ctx, "/stores/"+store+"/authorization-models?page_size=1", nil, page)
	if err != nil || len(page.GetAuthorizationModels()) == 0 {
		return "", err
	}
	return page.GetAuthorizationModels()[0].GetId(), nil
}

func (c *openFGAClient) assertions(ctx context.Context, store, model string) ([]*fga.Assertion, error) {
	reply := &fga.ReadAssertionsResponse{}
	err := c.call(ctx, "/stores/"+store+"/assertions/"+url.PathEscape(model), nil, reply)
	return reply.GetAssertions(), err
}

// read visits the tuples of a store that match filter, or all if it is nil. The store may change between two pages.
func (c *openFGAClient) read(ctx context.Context, store string, filter *fga.ReadRequestTupleKey, visit func(tuple.Tuple) error) error {
	return eachPage(func(token string) (string, error) {
		page := &fga.ReadResponse{}
		request := &fga.ReadRequest{
			TupleKey: filter, PageSize: wrapperspb.Int32(openFGAPageSize), ContinuationToken: token, Consistency: fga.ConsistencyPreference_HIGHER_CONSISTENCY,
		}
		if err := c.call(ctx, "/stores/"+store+"/read", request, page); err != nil {
			return "", err
		}
		for _, stored := range page.GetTuples() {
			t, err := tupleOfKey(stored.GetKey())
			if err == nil {
				err = visit(t)
			}
			if err != nil {
				return "", err
			}
		}
		return page.GetContinuationToken(), nil
	})
}

// current returns the update that gives a tuple the state that it has in the store now.
func (c *openFGAClient) current(ctx context.Context, store string, key *fga.TupleKey) (bulk.Update, error) {
	wanted, err := tupleOfKey(&fga.TupleKey{Object: key.GetObject(), Relation: key.GetRelation(), User: key.GetUser()})
	if err != nil {
		return bulk.Update{}, err
	}
	update := bulk.Update{Op: client.Delete, Tuple: wanted}
	filter := &fga.ReadRequestTupleKey{Object: key.GetObject(), Relation: key.GetRelation(), User: key.GetUser()}
	err = c.read(ctx, store, filter, func(t tuple.Tuple) error {
		if t.Key() == wanted.Key() {
			update = bulk.Update{Op: client.Touch, Tuple: t}
		}
		return nil
	})
	return update, err
}

// changes returns the page of a store's change log that follows a token.
func (c *openFGAClient) changes(ctx context.Context, store, token string) (*fga.ReadChangesResponse, error) {
	page := &fga.ReadChangesResponse{}
	return page, c.call(ctx, pagePath("/stores/"+store+"/changes", token), nil, page)
}

func tupleOfKey(key *fga.TupleKey) (t tuple.Tuple, err error) {
	user, relation, _ := strings.Cut(key.GetUser(), "#")
	t.Object.Type, t.Object.ID, _ = strings.Cut(key.GetObject(), ":")
	t.Subject.Type, t.Subject.ID, _ = strings.Cut(user, ":")
	t.Subject.Relation = relation
	t.Relation = key.GetRelation()
	t.Caveat = key.GetCondition().GetName()
	t.Context, err = contextText(key.GetCondition().GetContext())
	if err == nil {
		err = t.Validate()
	}
	if err != nil {
		return t, fmt.Errorf("pemba cannot store the source's tuple %q: %w", key.GetObject()+"#"+key.GetRelation()+"@"+key.GetUser(), err)
	}
	return t, nil
}
