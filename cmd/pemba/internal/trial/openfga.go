package trial

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/bench"
)

// maxResponseBytes limits the body of a response.
const maxResponseBytes = 64 << 20

// OpenFGA is a Server that uses OpenFGA's HTTP API.
type OpenFGA struct {
	// URL is the base URL of the API.
	URL string

	// HTTP sends the requests. It must add the server's API key, if any.
	HTTP *http.Client
}

var openFGAConsistencies = map[Consistency]fga.ConsistencyPreference{
	MinimizeLatency: fga.ConsistencyPreference_MINIMIZE_LATENCY,
	FullyConsistent: fga.ConsistencyPreference_HIGHER_CONSISTENCY,
}

// An openFGAResponse is the union of the response fields that a trial needs from any OpenFGA method. A
// streamed response is a sequence of these objects.
type openFGAResponse struct {
	Allowed *bool
	Objects []string
	Users   []struct {
		Object, Userset *struct{ ID string }
		Wildcard        *struct{}
	}
	Stores []struct{ ID string }

	// An item of a stream has Result or Error.
	Result *struct{ Object string }
	Error  *openFGAError

	// isTruncated comes from a header of the response.
	isTruncated bool
}

type openFGAError struct {
	// Code is the error code. It is a string in a unary response, and a number in a stream.
	Code    any
	Message string
}

// Send implements Server.
func (o OpenFGA) Send(ctx context.Context, q Query) (response Result, err error) {
	method, request, err := openFGARequest(q)
	if err != nil {
		return response, err
	}

	addObject := func(object string) error {
		_, id, _ := strings.Cut(object, ":")
		return response.add(id, Allowed)
	}
	err = o.call(ctx, "/stores/"+url.PathEscape(q.Tenant)+"/"+method, request, func(r *openFGAResponse) (err error) {
		response.IsTruncated = r.isTruncated
		switch {
		case r.Result != nil:
			return addObject(r.Result.Object)
		case r.Allowed != nil && *r.Allowed:
			response.Decision = Allowed
		case r.Allowed != nil:
			response.Decision = Denied
		}

		for i := 0; i < len(r.Objects) && err == nil; i++ {
			err = addObject(r.Objects[i])
		}
		for i := 0; i < len(r.Users) && err == nil; i++ {
			switch user := r.Users[i]; {
			case user.Wildcard != nil:
				err = response.add("*", Allowed)
			case user.Object != nil:
				err = response.add(user.Object.ID, Allowed)
			case user.Userset != nil:
				err = response.add(user.Userset.ID, Allowed)
			}
		}
		return err
	})
	if err != nil {
		return response, err
	}

	if q.Op == bench.Check && response.Decision == "" {
		return response, &Failure{Code: "malformed response", Message: `the response has no field "allowed"`}
	}
	return response, nil
}

// Stores returns the IDs of the server's OpenFGA stores. It reads only the first page.
func (o OpenFGA) Stores(ctx context.Context) (ids []string, err error) {
	err = o.call(ctx, "/stores", nil, func(r *openFGAResponse) error {
		for _, store := range r.Stores {
			ids = append(ids, store.ID)
		}
		return nil
	})
	return ids, err
}

// openFGARequest builds the request for a query. It returns the last element of the URL path and the request body.
func openFGARequest(query Query) (method string, request proto.Message, err error) {
	context, err := contextMessage(query.Context)
	if err != nil {
		return "", nil, err
	}

	var contextual *fga.ContextualTupleKeys
	for _, t := range query.Contextual {
		key := &fga.TupleKey{Object: t.Object.String(), Relation: t.Relation, User: t.Subject.String()}
		if t.Caveat != "" {
			key.Condition = &fga.RelationshipCondition{Name: t.Caveat}
			if key.Condition.Context, err = contextMessage(t.Context); err != nil {
				return "", nil, err
			}
		}
		contextual = &fga.ContextualTupleKeys{TupleKeys: append(contextual.GetTupleKeys(), key)}
	}

	consistency := openFGAConsistencies[query.Consistency]
	switch query.Op {
	case bench.ListObjects:
		method = "list-objects"
		if query.IsStreamed {
			method = "streamed-list-objects"
		}
		return method, &fga.ListObjectsRequest{
			Type:                 query.Object.Type,
			Relation:             query.Permission,
			User:                 query.Subject.String(),
			AuthorizationModelId: query.Model,
			Context:              context,
			ContextualTuples:     contextual,
			Consistency:          consistency,
		}, nil
	case bench.ListSubjects:
		return "list-users", &fga.ListUsersRequest{
			Object:               &fga.Object{Type: query.Object.Type, Id: query.Object.ID},
			Relation:             query.Permission,
			UserFilters:          []*fga.UserTypeFilter{{Type: query.Subject.Type, Relation: query.Subject.Relation}},
			AuthorizationModelId: query.Model,
			Context:              context,
			ContextualTuples:     contextual.GetTupleKeys(),
			Consistency:          consistency,
		}, nil
	}
	return "check", &fga.CheckRequest{
		TupleKey:             &fga.CheckRequestTupleKey{Object: query.Object.String(), Relation: query.Permission, User: query.Subject.String()},
		AuthorizationModelId: query.Model,
		Context:              context,
		ContextualTuples:     contextual,
		Consistency:          consistency,
	}, nil
}

// call sends an HTTP request and passes each JSON object in the response to the given function. It uses POST,
// or GET if there is no request message.
func (o OpenFGA) call(ctx context.Context, path string, request proto.Message, visit func(*openFGAResponse) error) (err error) {
	method := http.MethodGet
	var body []byte
	if request != nil {
		method = http.MethodPost
		if body, err = protojson.Marshal(request); err != nil {
			return &Failure{Kind: InvalidQuery, Code: "not sent", Message: err.Error()}
		}
	}

	r, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(o.URL, "/")+path, bytes.NewReader(body))
	if err != nil {
		return &Failure{Code: "not sent", Message: err.Error()}
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("User-Agent", UserAgent)

	reply, err := o.HTTP.Do(r)
	if err != nil {
		return &Failure{Code: "no response", Message: errors.Unwrap(err).Error()}
	}
	defer reply.Body.Close()

	decoder := json.NewDecoder(http.MaxBytesReader(nil, reply.Body, maxResponseBytes))
	if reply.StatusCode != http.StatusOK {
		return decodeOpenFGAFailure(decoder, reply.StatusCode)
	}

	for {
		response := openFGAResponse{isTruncated: reply.Header.Get("Pemba-Truncated") == "true"}
		switch err := decoder.Decode(&response); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return &Failure{Code: "malformed response", Message: err.Error()}
		case response.Error != nil:
			return response.Error.failure(reply.StatusCode)
		}
		if err := visit(&response); err != nil {
			return err
		}
	}
}

// decodeOpenFGAFailure returns the *Failure for a response whose HTTP status is not 200.
func decodeOpenFGAFailure(body *json.Decoder, status int) error {
	var page struct {
		openFGAError
		Error *openFGAError
	}
	// The error page of a proxy is not JSON. In that case, only the HTTP status is reported.
	if body.Decode(&page) == nil && page.Error != nil {
		return page.Error.failure(status)
	}
	return page.failure(status)
}

// failure converts the error to a Failure, given the HTTP status of the response. An error in the middle of a
// stream has status 200.
func (e openFGAError) failure(status int) *Failure {
	f := &Failure{Code: "HTTP " + strconv.Itoa(status), Message: cmp.Or(e.Message, http.StatusText(status))}
	number, _ := e.Code.(float64)
	switch {
	case e.Code == "deadline_exceeded", number == float64(fga.InternalErrorCode_deadline_exceeded), status == http.StatusGatewayTimeout:
		f.Kind = TimedOut
	case status == http.StatusBadRequest && e.Code == nil, e.Code == "cancelled", number == float64(fga.ErrorCode_cancelled):
		// A proxy's error page or a canceled request does not mean that the query is invalid.
		f.Kind = Broken
	case status == http.StatusBadRequest, isValidationCode(int32(number)):
		f.Kind = InvalidQuery
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		f.Kind = Unauthorized
	case status == http.StatusNotFound:
		f.Kind = NotFound
	}
	return f
}

// isValidationCode reports whether OpenFGA uses code for invalid requests.
func isValidationCode(code int32) bool {
	return code/1000 == int32(fga.ErrorCode_validation_error)/1000
}
