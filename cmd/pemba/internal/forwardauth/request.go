package forwardauth

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// A request is the method, host and path that a client has sent to the gateway.
type request struct {
	method string
	// host has no port. foldedHost is also in lowercase and has no trailing dot.
	host, foldedHost string
	// raw holds the path segments as the client has sent them, none of which is empty. segments holds their decoded
	// text, and folded holds the result of fold for that text.
	raw, segments, folded []string
	hasTrailingSlash      bool
	// isWebSocket is true if the request has any header of a WebSocket handshake.
	isWebSocket bool
}

// maxURL limits the method, host, path and query together, in bytes. Parsing them takes CPU time before the client
// is authenticated.
const maxURL = 16 << 10

var (
	methodSyntax = regexp.MustCompile(`^[A-Z][A-Z-]*$`)
	hostSyntax   = regexp.MustCompile(`^((?:[\w-]+\.)*[\w-]+\.?|\[[0-9a-fA-F:.]+\])(?::\d+)?$`)
	// escapeSyntax includes the nonstandard %uXXXX, which IIS decodes.
	escapeSyntax = regexp.MustCompile(`%[0-9a-fA-F]{2}|%[uU][0-9a-fA-F]{4}`)
)

// parseRequest parses a request whose target, uri, is a path with an optional query. It fails if servers disagree about
// what the request means. Its errors do not quote the request, which may contain a token.
func parseRequest(method, host, uri string) (*request, error) {
	if len(method)+len(host)+len(uri) > maxURL {
		return nil, fmt.Errorf("the URL is longer than %d bytes", maxURL)
	}

	path, query, _ := strings.Cut(uri, "?")
	hostParts := hostSyntax.FindStringSubmatch(host)
	switch {
	case !methodSyntax.MatchString(method) || method == http.MethodConnect:
		return nil, errors.New("the method is CONNECT or is not in uppercase")
	case hostParts == nil:
		return nil, errors.New("the host is malformed")
	case !strings.HasPrefix(path, "/"):
		return nil, errors.New("the path does not begin with a slash")
	case strings.ContainsFunc(uri, func(c rune) bool { return c <= ' ' || c == 0x7f || c == '#' }) || !isASCII(path):
		return nil, errors.New("the URL has a character that must be escaped")
	case overridesMethod(query):
		return nil, errors.New("the query overrides the method")
	}

	r := &request{method: method, host: hostParts[1], hasTrailingSlash: strings.HasSuffix(path, "/")}
	r.foldedHost = strings.ToLower(strings.TrimSuffix(r.host, "."))
	r.raw = strings.Split(strings.TrimSuffix(path, "/"), "/")[1:]
	for _, raw := range r.raw {
		segment, folded, err := decodeSegment(raw)
		if err != nil {
			return nil, err
		}
		r.segments = append(r.segments, segment)
		r.folded = append(r.folded, folded)
	}
	return r, nil
}

// decodeSegment decodes a path segment once, and also returns its folded form.
func decodeSegment(raw string) (segment, folded string, err error) {
	segment, err = url.PathUnescape(raw)
	switch {
	case err != nil || !utf8.ValidString(segment):
		return "", "", errors.New("the path has an invalid escape or invalid UTF-8")
	case strings.ContainsAny(segment, `/\;`):
		return "", "", errors.New("the path has an encoded slash, a backslash or a semicolon")
	case strings.ContainsFunc(segment, unicode.IsControl):
		return "", "", errors.New("the path has a control character")
	case escapeSyntax.MatchString(segment):
		return "", "", errors.New("the path is encoded twice")
	}
	// Folding removes trailing dots. It also turns lookalikes, such as the fullwidth slash, into ASCII.
	folded = fold(segment)
	if folded == "" || strings.Contains(folded, "../") || strings.Contains(folded, `..\`) {
		return "", "", errors.New("the path has an empty segment or a dot segment")
	}
	return segment, folded, nil
}

// fold returns the same text for all spellings that a lenient backend or file system may treat as one name. It ignores
// case, Unicode normalization, invisible characters, surrounding spaces and trailing dots.
func fold(name string) string {
	if !isASCII(name) {
		name = strings.Map(func(c rune) rune {
			const dotAbove = '\u0307' // NFKD splits the Turkish İ into an I and this dot.
			if c == dotAbove || unicode.Is(unicode.Cf, c) {
				return -1
			}
			// Converting to uppercase first maps the dotless ı to i.
			return unicode.ToLower(unicode.ToUpper(c))
		}, norm.NFKD.String(name))
		name = strings.ReplaceAll(name, "ß", "ss")
	}
	return strings.TrimRight(strings.TrimSpace(strings.ToLower(name)), ". ")
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(c rune) bool { return c >= utf8.RuneSelf })
}

// foldName returns a header or parameter name in lowercase, with a hyphen for each punctuation character. CGI, PHP and
// WSGI do not tell X-User from X_User, and PHP also reads X.User that way.
func foldName(name string) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsLetter(c) || unicode.IsDigit(c) {
			return unicode.ToLower(c)
		}
		return '-'
	}, name)
}

// These are the folded names by which frameworks let a client replace the method or the URL. The headers count with
// and without the prefix "x-". They include the CGI variables, which servers such as gunicorn take from headers.
var (
	overrideHeaders = []string{
		"http-method-override", "http-method", "method-override", "original-method", "original-url", "original-uri", "rewrite-url", "unencoded-url",
		"script-name", "script-filename", "script-url", "script-uri", "path-info", "orig-path-info", "path-translated", "document-uri",
		"request-method", "request-uri", "raw-uri", "query-string", "forwarded-script-name",
	}
	overrideParameters = []string{
		"-method", "-httpmethod", "-method-override", "--method-override--", "x-http-method-override", "x-http-method", "x-method-override",
	}
)

// overridesMethod reports whether some framework would find a parameter such as _method in a query.
func overridesMethod(query string) bool {
	for pair := range strings.FieldsFuncSeq(query, func(c rune) bool { return c == '&' || c == ';' }) {
		name, _, _ := strings.Cut(pair, "=")
		name = unescapeLeniently(unescapeLeniently(strings.ReplaceAll(name, "+", " ")))
		// Parsers read _method[], [_method] and _method%00x as _method.
		name = strings.TrimLeft(name, " []")
		if end := strings.IndexAny(name, "[]\x00"); end >= 0 {
			name = name[:end]
		}
		// Normalization is slow and can make a name 11 times as long. Letters of other scripts never become Latin ones.
		if !strings.ContainsFunc(name, isNonLatinLetter) && slices.Contains(overrideParameters, foldName(fold(name))) {
			return true
		}
	}
	return false
}

func isNonLatinLetter(c rune) bool {
	return c >= utf8.RuneSelf && unicode.IsLetter(c) && !unicode.In(c, unicode.Latin, unicode.Common)
}

// unescapeLeniently decodes the valid escapes in text and keeps the others, as most query parsers do.
func unescapeLeniently(text string) string {
	return escapeSyntax.ReplaceAllStringFunc(text, func(escape string) string {
		// This also decodes %u00XX. Other %u escapes never stand for ASCII, so their result does not matter.
		decoded, _ := url.PathUnescape("%" + escape[len(escape)-2:])
		return decoded
	})
}

// originalRequest returns the client's request that the gateway's subrequest describes.
func (c *Config) originalRequest(sub *http.Request) (*request, error) {
	// Traefik and nginx omit Upgrade from the subrequest, and not every backend needs Sec-WebSocket-Key. So any
	// header of a handshake counts, and a gateway can mark an upgrade by setting one.
	isWebSocket := false
	for name, values := range sub.Header {
		folded := foldName(name)
		if folded == "upgrade" && (len(values) > 1 || (values[0] != "" && !strings.EqualFold(values[0], "websocket"))) {
			return nil, errors.New("the request upgrades to a protocol other than WebSocket; the gateway must remove such an Upgrade header")
		}
		isWebSocket = isWebSocket || (folded == "upgrade" && values[0] != "") || strings.HasPrefix(folded, "sec-websocket-")
		if slices.Contains(overrideHeaders, strings.TrimPrefix(folded, "x-")) {
			return nil, fmt.Errorf("the header %s overrides the method or the URL", folded)
		}
		if want, isRead := c.headers[folded]; isRead && (name != want || len(values) > 1) {
			return nil, fmt.Errorf("the header %s is repeated or has another spelling", want)
		}
	}
	// Some gateways join repeated headers with commas.
	if strings.Contains(sub.Header.Get(c.Subject.Header), ",") {
		return nil, fmt.Errorf("the header %s has several values", c.Subject.Header)
	}
	r, err := c.requestLine(sub)
	if err != nil {
		return nil, err
	}
	r.isWebSocket = isWebSocket
	return r, nil
}

// requestLine parses the client's method, host and URL from the source that c selects.
func (c *Config) requestLine(sub *http.Request) (*request, error) {
	if c.OriginalRequest == fromRequestLine {
		// The other gateways send every subrequest to one fixed path, whose route would then decide for all requests.
		if sub.Header[uriHeader] != nil || sub.Header[methodHeader] != nil {
			return nil, fmt.Errorf("the subrequest has %s or %s; if the gateway is nginx, Traefik or Caddy, set original_request to %s",
				uriHeader, methodHeader, fromHeaders)
		}
		return parseRequest(sub.Method, sub.Host, sub.RequestURI)
	}
	for _, name := range forwardedHeaders {
		switch {
		case sub.Header.Get(name) != "":
		case name == hostHeader:
			return nil, fmt.Errorf("the gateway has not set the header %s, or the request has no Host", name)
		default:
			return nil, fmt.Errorf("the gateway has not set the header %s", name)
		}
	}
	return parseRequest(sub.Header.Get(methodHeader), sub.Header.Get(hostHeader), sub.Header.Get(uriHeader))
}
