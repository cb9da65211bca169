package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/bench"
)

// An httpClient sends checks as JSON over HTTP/1.1. It leaves all other operations to the embedded
// client.
type httpClient struct {
	bench.Client
	http    *http.Client
	url     string
	request func(bench.Question) proto.Message
}

// overHTTP returns a variant of s that posts its checks to the given path of the spawned pemba.
func (c *comparison) overHTTP(s *system, path string, request func(bench.Question) proto.Message) *system {
	transport := &http.Transport{MaxIdleConnsPerHost: 1024}
	c.cleanups = append(c.cleanups, transport.CloseIdleConnections)
	client := &httpClient{Client: s.backend.clients()[0], http: &http.Client{Transport: transport}, url: "http://" + c.pemba + path, request: request}
	return &system{name: s.name + " over HTTP", backend: withClients{backend: s.backend, replacements: []bench.Client{client}}}
}

// nativeJSON returns a system that uses pemba's native API over HTTP.
func (c *comparison) nativeJSON() *system {
	native := c.systems[0].backend.(*pembaServer)
	return c.overHTTP(c.systems[0], "/pemba.v1.PermissionService/Check", func(q bench.Question) proto.Message {
		request := q.Request(native.tenant)
		request.Consistency = native.level
		return request
	})
}

func (c *httpClient) Check(q bench.Question) func(context.Context) (bool, error) {
	body, err := protojson.Marshal(c.request(q))
	return func(ctx context.Context) (bool, error) {
		if err != nil {
			return false, err
		}
		text, err := c.post(ctx, body)
		if err != nil {
			return false, err
		}
		// Each API puts the decision in a different field.
		var answer struct {
			Decision, Permissionship string
			Allowed                  bool
		}
		err = json.Unmarshal(text, &answer)
		return answer.Allowed || answer.Decision == "DECISION_ALLOWED" || answer.Permissionship == "PERMISSIONSHIP_HAS_PERMISSION", err
	}
}

func (c *httpClient) post(ctx context.Context, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, text)
	}
	return text, err
}
