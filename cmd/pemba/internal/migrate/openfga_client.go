package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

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

	// timeout limits one call, including its retries.
	timeout time.Duration

	counters *counters

	// storeCount is the number of stores that share the client.
	storeCount atomic.Int64

	// clockOffset is the server's clock minus the local clock, as a time.Duration. It comes from the Date
	// header of the last response.
	clockOffset atomic.Int64

	// showsRecentChanges is set once the server has returned a change from within the lookback period. That
	// rules out OpenFGA's --changelog-horizon-offset option, which would hide every change for at least a
	// minute.
	showsRecentChanges atomic.Bool
}

// now returns a lower and an upper bound for the source server's current time. The last Date header is not
// reliable by itself, because a gateway may have set it. The bounds therefore cover the local clock too.
func (c *openFGAClient) now() (earliest, latest time.Time) {
	now := time.Now()
	offset := time.Duration(c.clockOffset.Load())
	// Add a second, because the Date header is truncated to whole seconds.
	return now.Add(min(offset, 0)), now.Add(max(offset+time.Second, 0))
}

// A responseError is an HTTP error response. code is OpenFGA's error code, or empty if the response came from
// a proxy.
type responseError struct{ code, text string }

func (e responseError) Error() string { return e.text }

func codeOf(err error) string {
	e, _ := errors.AsType[responseError](err)
	return e.code
}

// A sourceUnavailableError is a temporary failure of the source, so the call can be retried.
type sourceUnavailableError struct{ error }

func isSourceUnavailable(err error) bool { return errors.As(err, new(sourceUnavailableError)) }

// call sends an HTTP request and decodes the response. It uses POST, or GET if there is no request message.
// While the source is unavailable, it retries until c.timeout expires.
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
		case !isSourceUnavailable(err) || !wait.Sleep(limitCtx, reconnectDelay/4):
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
		return sourceUnavailableError{fmt.Errorf("%w; check the URL of the HTTP API, --source-tls-ca and --source-tls-client-cert", errors.Unwrap(err))}
	}
	defer reply.Body.Close()
	body, err = io.ReadAll(io.LimitReader(reply.Body, maxOpenFGAResponseBytes))
	if err != nil {
		return sourceUnavailableError{err}
	}

	if reply.StatusCode == http.StatusOK {
		if date, err := http.ParseTime(reply.Header.Get("Date")); err == nil {
			c.clockOffset.Store(int64(time.Until(date)))
		}
		return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(body, response)
	}

	var failure struct{ Code, Message string }
	// Ignore a decoding error. A proxy's error page is not JSON, so only its HTTP status is reported.
	_ = json.Unmarshal(body, &failure)
	err = responseError{failure.Code, strings.TrimSuffix(reply.Status+": "+failure.Message, ": ")}
	switch code := reply.StatusCode; {
	case code == http.StatusUnauthorized || code == http.StatusForbidden:
		return fmt.Errorf("%w; check --source-key-file, and for a gateway --source-header and --source-tls-client-cert", err)
	case code == http.StatusTooManyRequests || code >= http.StatusInternalServerError:
		return sourceUnavailableError{err}
	}
	return err
}

func pagePath(path, token string) string {
	return path + "?" + url.Values{"page_size": {strconv.Itoa(openFGAPageSize)}, "continuation_token": {token}}.Encode()
}

// eachPage calls a function once for each page of a list. The function takes a continuation token and returns
// the next one, which is empty after the last page.
func eachPage(read func(token string) (next string, err error)) error {
	token, err := read("")
	for token != "" && err == nil {
		token, err = read(token)
	}
	return err
}

func (c *openFGAClient) stores(ctx context.Context) (stores []*fga.Store, err error) {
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

// read yields a store's tuples that match the filter. A nil filter matches all tuples. The result is not a
// snapshot: the store may change between pages.
func (c *openFGAClient) read(ctx context.Context, store string, filter *fga.ReadRequestTupleKey) iter.Seq2[*fga.Tuple, error] {
	return func(yield func(*fga.Tuple, error) bool) {
		err := eachPage(func(token string) (string, error) {
			page := &fga.ReadResponse{}
			request := &fga.ReadRequest{
				TupleKey:          filter,
				PageSize:          wrapperspb.Int32(openFGAPageSize),
				ContinuationToken: token,
				Consistency:       fga.ConsistencyPreference_HIGHER_CONSISTENCY,
			}
			if err := c.call(ctx, "/stores/"+store+"/read", request, page); err != nil {
				return "", err
			}
			c.counters.tuplesRead.Add(int64(len(page.GetTuples())))
			for _, stored := range page.GetTuples() {
				if !yield(stored, nil) {
					return "", nil
				}
			}
			return page.GetContinuationToken(), nil
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// current reads a tuple from an OpenFGA store and returns its state as a change: a write if the tuple exists,
// and otherwise a delete.
func (c *openFGAClient) current(ctx context.Context, store string, key *fga.TupleKey) (*fga.TupleChange, error) {
	filter := &fga.ReadRequestTupleKey{Object: key.GetObject(), Relation: key.GetRelation(), User: key.GetUser()}
	for stored, err := range c.read(ctx, store, filter) {
		if err != nil {
			return nil, err
		}
		if hashOfKey(stored.GetKey()) == hashOfKey(key) {
			return &fga.TupleChange{TupleKey: stored.GetKey(), Operation: fga.TupleOperation_TUPLE_OPERATION_WRITE}, nil
		}
	}
	return &fga.TupleChange{TupleKey: key, Operation: fga.TupleOperation_TUPLE_OPERATION_DELETE}, nil
}

// changes returns the next page of an OpenFGA store's change log. Without a continuation token, it reads from
// the given start time. OpenFGA before 1.8 ignores the start time, so the page may begin earlier.
func (c *openFGAClient) changes(ctx context.Context, store, token string, start time.Time) (*fga.ReadChangesResponse, error) {
	page := &fga.ReadChangesResponse{}
	path := pagePath("/stores/"+store+"/changes", token)
	var since string
	if token == "" {
		since = "&start_time=" + url.QueryEscape(start.UTC().Format(time.RFC3339))
	}
	err := c.call(ctx, path+since, nil, page)
	if codeOf(err) == fga.ErrorCode_invalid_start_time.String() {
		// The source may be another pemba server, which rejects a start time that predates the store's
		// import. Read from the beginning instead.
		err = c.call(ctx, path, nil, page)
	}
	c.counters.changesRead.Add(int64(len(page.GetChanges())))
	_, now := c.now()
	if n := len(page.GetChanges()); n > 0 && now.Sub(page.GetChanges()[n-1].GetTimestamp().AsTime()).Abs() < lookback {
		c.showsRecentChanges.Store(true)
	}
	return page, err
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
		return t, unstorableError{fmt.Errorf("%s#%s@%s: pemba cannot store this tuple: %w", key.GetObject(), key.GetRelation(), key.GetUser(), err)}
	}
	return t, nil
}
