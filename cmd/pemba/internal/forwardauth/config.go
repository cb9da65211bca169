// Package forwardauth serves the authorization subrequests of gateways such as nginx, Traefik, Caddy and Envoy.
//
// The gateway passes each request on unchanged, so a check protects a resource only if the backend reads the request
// in the same way. This package therefore rejects whatever could be read differently, and repairs nothing. request.go
// rejects malformed and ambiguous requests. route.go rejects requests that a backend could assign to another route.
package forwardauth

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// These are the values of Config.OriginalRequest.
const (
	fromHeaders     = "forwarded-headers"
	fromRequestLine = "request-line"
)

const (
	methodHeader = "X-Forwarded-Method"
	hostHeader   = "X-Forwarded-Host"
	uriHeader    = "X-Forwarded-Uri"
	// subjectHeader tells the backend who has been admitted.
	subjectHeader = "Pemba-Subject"
)

var forwardedHeaders = []string{methodHeader, hostHeader, uriHeader}

// A Config is a parsed routes file. It is safe for concurrent use.
type Config struct {
	// OriginalRequest selects the source of the client's method, host and URL. It has no default, because a client
	// could set headers that the gateway does not overwrite.
	OriginalRequest string        `yaml:"original_request"`
	Subject         SubjectConfig `yaml:"subject"`
	Routes          []*Route      `yaml:"routes"`

	// file and text are the name and the contents of the routes file.
	file, text string
	// headers has the only accepted spelling of each header that affects a decision. Its keys come from foldName.
	headers map[string]string
	// scopes and claims hold the names of all scopes and claims that the routes need.
	scopes, claims map[string]bool
	tokens         tokenCache
	// subjectLine is the line of Subject in the routes file.
	subjectLine int
}

// Parse parses a routes file. Its errors begin with the file's name and a line number.
func Parse(file string, data []byte) (*Config, error) {
	c := &Config{file: file, text: string(data), headers: map[string]string{}, scopes: map[string]bool{}, claims: map[string]bool{}}
	lines, err := c.decode(data)
	if err != nil {
		return nil, err
	}

	if c.OriginalRequest != fromHeaders && c.OriginalRequest != fromRequestLine {
		return nil, c.errorAt(lines.OriginalRequest.Line,
			fmt.Errorf("set original_request to %s for nginx, Traefik and Caddy, or to %s for Envoy", fromHeaders, fromRequestLine))
	}
	c.subjectLine = lines.Subject.Line
	if err := c.Subject.validate(); err != nil {
		return nil, c.errorAt(c.subjectLine, err)
	}
	if len(c.Routes) == 0 {
		return nil, c.errorAt(1, errors.New("the file has no routes"))
	}

	// The gateways strip X-Forwarded-Path and X-Forwarded-Prefix, but only in this spelling.
	names := []string{"Authorization", "X-Forwarded-Path", "X-Forwarded-Prefix", subjectHeader, c.Subject.Header}
	for _, name := range append(names, forwardedHeaders...) {
		c.headers[foldName(name)] = http.CanonicalHeaderKey(name)
	}

	mux := http.NewServeMux()
	for i, r := range c.Routes {
		r.Line = lines.Routes[i].Line
		if err := cmp.Or(r.compile(mux), c.addNeeds(r)); err != nil {
			return nil, c.errorAt(r.Line, err)
		}
	}
	return c, nil
}

// positions holds the nodes of a routes file, for their line numbers.
type positions struct {
	OriginalRequest yaml.Node   `yaml:"original_request"`
	Subject         yaml.Node   `yaml:"subject"`
	Routes          []yaml.Node `yaml:"routes"`
}

var (
	yamlPosition = regexp.MustCompile(`(?s)^.*?line (\d+): ([^\n]*).*`)
	yamlGoType   = regexp.MustCompile(` (in type|into) \S+$`)
)

// decode fills the exported fields of c. It rejects unknown keys, empty values and additional documents.
func (c *Config) decode(data []byte) (lines positions, err error) {
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	decoder.KnownFields(true)
	var root, next yaml.Node
	if err := errors.Join(yaml.Unmarshal(data, &root), decoder.Decode(c), root.Decode(&lines)); errors.Is(err, io.EOF) {
		return lines, c.errorAt(1, errors.New("the file is empty"))
	} else if err != nil {
		if m := yamlPosition.FindStringSubmatch(err.Error()); m != nil {
			return lines, fmt.Errorf("%s:%s: %s", c.file, m[1], yamlGoType.ReplaceAllString(m[2], ""))
		}
		return lines, c.errorAt(1, err)
	}
	if err := decoder.Decode(&next); !errors.Is(err, io.EOF) {
		return lines, c.errorAt(next.Line, errors.New("the file has more than one YAML document"))
	}
	for queue := root.Content; len(queue) > 0; queue = append(queue[1:], queue[0].Content...) {
		if node := queue[0]; node.Tag == "!!null" || (len(node.Content) == 0 && strings.TrimSpace(node.Value) == "") {
			return lines, c.errorAt(node.Line, errors.New("a value is empty; fill it in, or remove its key"))
		}
	}
	return lines, nil
}

// errorAt adds a position to err. A missing key, whose line is 0, is reported at the first line.
func (c *Config) errorAt(line int, err error) error {
	return fmt.Errorf("%s:%d: %w", c.file, max(line, 1), err)
}
