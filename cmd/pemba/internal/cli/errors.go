package cli

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// FormatError formats an error as one line for the user. For a server's error, the line includes the server's
// message, the offending field and value, and advice on what to do.
func FormatError(err error) string {
	var remote *RemoteError
	if !errors.As(err, &remote) {
		return OneLine(err.Error())
	}
	text := remote.Status.Message()
	if failover.Reason(remote) == "" {
		text = transportText(remote)
	}
	line := OneLine(remote.withDetails(text))
	// Keep the context that callers have wrapped around the server's error.
	if prefix, ok := strings.CutSuffix(err.Error(), remote.Error()); ok {
		return prefix + line
	}
	return line
}

// transportText explains an error that comes from gRPC or a proxy and not from pemba's server. gRPC
// has no types for these failures, so they are recognized by their messages.
func transportText(e *RemoteError) string {
	text := e.Status.Message()
	switch code := e.Status.Code(); {
	case failover.ProxyFix(e) != "":
		// Keep only the first sentence. The rest is gRPC's own advice, or describes an error page.
		text, _, _ = strings.Cut(strings.ReplaceAll(text, ". ", "; "), "; ")
		return fmt.Sprintf("the request to %s failed (%s); %s", e.Addr, LastClause(text), failover.ProxyFix(e))
	case code == codes.Unavailable && IsUnknownOutcome(e):
		// The request was sent, so the address and the TLS settings are right.
		return fmt.Sprintf("lost the connection to %s (%s)", e.Addr, LastClause(text))
	case code == codes.Unavailable && e.usesTLS && strings.Contains(text, "certificate has expired or is not yet valid"):
		return fmt.Sprintf("no TLS connection to %s (%s); renew the server's certificate or correct the clock", e.Addr, LastClause(text))
	case code == codes.Unavailable && e.usesTLS && isNameMismatch(text):
		return fmt.Sprintf("no TLS connection to %s (%s); "+
			"use a name from the server's certificate in --addr, or issue a certificate for this name", e.Addr, LastClause(text))
	case code == codes.Unavailable && e.usesTLS && handshakeFailed(text):
		return fmt.Sprintf("no TLS connection to %s (%s); set --tls-ca to the CA that signed the server's certificate, "+
			"and --tls-client-cert and --tls-client-key if the server requires a client certificate", e.Addr, LastClause(text))
	case code == codes.Unavailable && !e.usesTLS && strings.Contains(text, "reading server preface"):
		return fmt.Sprintf("%s does not accept plaintext (%s); use --tls or --tls-ca if it requires TLS", e.Addr, LastClause(text))
	case code == codes.Unavailable:
		return fmt.Sprintf("no server is reachable at %s (%s); start one with \"pemba serve\" or set --addr", e.Addr, LastClause(text))
	case code == codes.DeadlineExceeded:
		return fmt.Sprintf("no answer from %s before the timeout; increase --timeout, or check the cluster's health with \"pemba cluster status\"", e.Addr)
	case code == codes.Unimplemented && strings.HasPrefix(text, "unknown service "):
		return fmt.Sprintf("%s is not a pemba node, or has an earlier version without this command; set --addr to an upgraded node", e.Addr)
	case code == codes.Unimplemented && strings.HasPrefix(text, "unknown method "):
		return fmt.Sprintf("%s has a version of pemba without this command; use the address of a node that has been upgraded", e.Addr)
	case code == codes.Internal && strings.Contains(text, "header list size"):
		return fmt.Sprintf("the key or ID token is too long for %s; servers with --oidc-issuer accept ID tokens of up to 128 KiB", e.Addr)
	case code == codes.ResourceExhausted:
		return text + "; send smaller requests"
	}
	return text
}

// isNameMismatch reports whether the gRPC error message text means that the server's certificate was issued
// for a different host name.
func isNameMismatch(text string) bool {
	return strings.Contains(text, "certificate is valid for ") || strings.Contains(text, "cannot validate certificate for ")
}

// handshakeFailed reports whether the gRPC error message text indicates a failed TLS handshake. A broken
// connection also counts: if a server rejects the client's certificate, the client may notice only at its
// next write, and never learn the reason.
func handshakeFailed(text string) bool {
	for _, sign := range []string{"handshake failed", "tls: ", "reading server preface", "broken pipe", "connection reset"} {
		if strings.Contains(text, sign) {
			return true
		}
	}
	return false
}

// withDetails appends the error's offending value, field name and suggested fix to a message. It skips any of
// them that the message already contains.
func (e *RemoteError) withDetails(text string) string {
	field, value, fix := "", "", ""
	for _, d := range e.Status.Details() {
		switch d := d.(type) {
		case *errdetails.BadRequest:
			for _, v := range d.GetFieldViolations() {
				field = v.GetField()
			}
		case *errdetails.ErrorInfo:
			value = d.GetMetadata()["value"]
			fix = d.GetMetadata()["fix"]
		}
	}
	if fix != "" {
		text = strings.TrimSuffix(text, ": "+fix)
	}
	text, field = e.locateInput(text, field)
	// Omit the value for SchemaOrphansTuples, whose message already gives more detail.
	if value != "" && !containsValue(text, value) && failover.Reason(e) != apierr.SchemaOrphansTuples {
		text += ": " + strconv.QuoteToGraphic(value)
	}
	if field != "" && !strings.Contains(text, field) && failover.Reason(e) != apierr.FilterTooBroad {
		text += ", in " + field
	}
	if fix != "" && !strings.Contains(text, fix) {
		text += "; " + fix
	}
	return text
}

// updateIndex matches a field path, such as "updates[3]", that identifies one element of a request in a
// server's error. The element is an update, an imported tuple, an access binding or a member.
var updateIndex = regexp.MustCompile(`(?:updates|batch\.tuples|access_bindings|access_binding_deltas|member_deltas)\[(\d+)\]`)

// locateInput rewrites the message and the field of a server's error to point at the user's input. It
// replaces paths such as "updates[3]" with locations such as "tuples.txt:4".
//
// If the field itself is such a path, its location moves to the front of the message (unless redundant), and
// the returned field is empty. Any other field is returned unchanged.
func (e *RemoteError) locateInput(text, field string) (string, string) {
	if len(e.Updates) == 0 {
		return text, field
	}
	original := text
	text = updateIndex.ReplaceAllStringFunc(text, func(index string) string {
		in, ok := e.inputAt(index)
		switch {
		case !ok:
			return index
		case in.Line == 0 && strings.Contains(original, in.Text):
			// The message already quotes this argument, so do not repeat it.
			return "another argument"
		}
		return in.location()
	})
	in, ok := e.inputAt(field)
	if !ok {
		return text, field
	}
	// Name a command-line argument only if there are several and the message does not already quote it.
	isAmbiguous := len(e.Updates) > 1 && !strings.Contains(original, in.Text)
	if in.Line > 0 || isAmbiguous {
		text = in.location() + ": " + text
	}
	return text, ""
}

// inputAt returns the input that a path such as "updates[3]" refers to.
func (e *RemoteError) inputAt(name string) (in Input, ok bool) {
	match := updateIndex.FindStringSubmatch(name)
	if match == nil {
		return in, false
	}
	i, err := strconv.Atoi(match[1])
	if err != nil || i >= len(e.Updates) {
		return in, false
	}
	return e.Updates[i], true
}

// WithInputs attaches a request's input lines to its error, so that FormatError can show which line was
// rejected. The inputs must be in request order, and must not be modified afterward.
func WithInputs(err error, updates []Input) error {
	var remote *RemoteError
	if errors.As(err, &remote) {
		remote.Updates = updates
	}
	return err
}

// containsValue reports whether a message mentions the given value, either verbatim or with strconv.Quote
// escapes. It compares only the first 64 bytes of the value.
func containsValue(text, value string) bool {
	const limit = 64
	if len(value) > limit {
		value = strings.ToValidUTF8(value[:limit], "")
	}
	return strings.Contains(text, value) || strings.Contains(text, strings.Trim(strconv.Quote(value), `"`))
}

// LastClause returns the last part of a nested message, such as "connection refused".
func LastClause(s string) string {
	if _, why, ok := strings.Cut(s, "x509: "); ok {
		// A certificate error may itself contain a colon, so return all of it.
		return strings.Trim(why, `"`)
	}
	if i := strings.LastIndex(s, ": "); i >= 0 {
		s = s[i+2:]
	}
	return strings.Trim(s, `"`)
}

// OneLine joins the lines of s with semicolons.
func OneLine(s string) string {
	return strings.ReplaceAll(strings.TrimSpace(s), "\n", "; ")
}

// A RemoteError is the error of a request to a server. FormatError explains it to the user.
type RemoteError struct {
	Addr   string
	Status *status.Status

	// MayHaveApplied is set if an attempt may have taken effect.
	MayHaveApplied bool

	// Updates holds the inputs of the rejected request. It is set by WithInputs.
	Updates []Input

	// usesTLS is set if the client tried to connect with TLS.
	usesTLS bool
}

func (e *RemoteError) Error() string {
	return e.Addr + ": " + e.Status.Code().String() + ": " + e.Status.Message()
}

// GRPCStatus returns the status with its details.
func (e *RemoteError) GRPCStatus() *status.Status { return e.Status }
