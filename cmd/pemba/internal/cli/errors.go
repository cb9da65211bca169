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

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/failover"
)

// FormatError formats an error in one line. For an error of a server, that is its message with the field,
// the value and what to do.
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
	if prefix, ok := strings.CutSuffix(err.Error(), remote.Error()); ok {
		return prefix + line
	}
	return line
}

// transportText formats an error of gRPC itself, not of a server.
func transportText(e *RemoteError) string {
	text := e.Status.Message()
	switch code := e.Status.Code(); {
	case failover.ProxyFix(e) != "":
		text, _, _ = strings.Cut(strings.ReplaceAll(text, ". ", "; "), "; ") // the rest is gRPC's advice, or about an error page
		return fmt.Sprintf("the request to %s failed (%s); %s", e.Addr, LastClause(text), failover.ProxyFix(e))
	case code == codes.Unavailable && e.usesTLS && strings.Contains(text, "certificate has expired or is not yet valid"):
		return fmt.Sprintf("no TLS connection to %s (%s); renew the server's certificate or correct the clock", e.Addr, LastClause(text))
	case code == codes.Unavailable && e.usesTLS && (strings.Contains(text, "certificate is valid for ") || strings.Contains(text, "cannot validate certificate for ")):
		return fmt.Sprintf("no TLS connection to %s (%s); use a name from the server's certificate in --addr, or issue a certificate for this name", e.Addr, LastClause(text))
	case code == codes.Unavailable && e.usesTLS && handshakeFailed(text):
		return fmt.Sprintf("no TLS connection to %s (%s); set --tls-ca to the authority of the server's certificate, and --tls-cert and --tls-key if the server requires a client certificate", e.Addr, LastClause(text))
	case code == codes.Unavailable && !e.usesTLS && strings.Contains(text, "reading server preface"):
		return fmt.Sprintf("%s does not accept plaintext (%s); use --tls or --tls-ca if it requires TLS", e.Addr, LastClause(text))
	case code == codes.Unavailable:
		return fmt.Sprintf("no server answers at %s (%s); start one with \"pemba serve\" or set --addr", e.Addr, LastClause(text))
	case code == codes.DeadlineExceeded:
		return fmt.Sprintf("no answer from %s before the timeout; increase --timeout, or see with \"pemba cluster status\" whether there is a leader", e.Addr)
	case code == codes.Unimplemented && strings.HasPrefix(text, "unknown service "):
		return fmt.Sprintf("%s is not a node of pemba, or has an earlier version without this command; set --addr to an upgraded node", e.Addr)
	case code == codes.Unimplemented && strings.HasPrefix(text, "unknown method "):
		return fmt.Sprintf("%s has a version of pemba without this command; use the address of a node that has been upgraded", e.Addr)
	case code == codes.Internal && strings.Contains(text, "header list size"):
		return fmt.Sprintf("the key or ID token is too long for %s; servers with --oidc-issuer accept ID tokens of up to 128 KiB", e.Addr)
	case code == codes.ResourceExhausted:
		return text + "; send smaller requests"
	}
	return text
}

// handshakeFailed reports whether the TLS handshake of a connection failed. If a server refuses the
// client's certificate, the client may notice that only when it writes, and without the reason.
func handshakeFailed(text string) bool {
	for _, sign := range []string{"handshake failed", "tls: ", "reading server preface", "broken pipe", "connection reset"} {
		if strings.Contains(text, sign) {
			return true
		}
	}
	return false
}

// withDetails adds the value, the field and what to do to text, the message of the error, unless text
// already contains them.
func (e *RemoteError) withDetails(text string) string {
	field, value, fix := "", "", ""
	for _, d := range e.Status.Details() {
		switch d := d.(type) {
		case *errdetails.BadRequest:
			for _, v := range d.GetFieldViolations() {
				field = v.GetField()
			}
		case *errdetails.ErrorInfo:
			value, fix = d.GetMetadata()["value"], d.GetMetadata()["fix"]
		}
	}
	if fix != "" {
		text = strings.TrimSuffix(text, ": "+fix)
	}
	text, field = e.locateInput(text, field)
	if value != "" && !containsValue(text, value) && failover.Reason(e) != apierr.SchemaOrphansTuples { // whose message tells more
		text += ": " + strconv.QuoteToGraphic(value)
	}
	if field != "" && !strings.Contains(text, field) {
		text += ", in " + field
	}
	if fix != "" && !strings.Contains(text, fix) {
		text += "; " + fix
	}
	return text
}

// updateIndex matches the path of an element of a request: an update of a write, a tuple of an import,
// or an access binding or member of a change.
var updateIndex = regexp.MustCompile(`(?:updates|batch\.tuples|access_bindings|access_binding_deltas|member_deltas)\[(\d+)\]`)

// locateInput puts the place of the update that field names before text, and replaces the paths of other
// updates in text by their places. It returns the new text and the field, "" = text names it.
func (e *RemoteError) locateInput(text, field string) (string, string) {
	if len(e.Updates) == 0 {
		return text, field
	}
	original := text
	text = updateIndex.ReplaceAllStringFunc(text, func(index string) string {
		in, ok := e.update(index)
		switch {
		case !ok:
			return index
		case in.Line == 0 && strings.Contains(original, in.Text):
			return "another argument"
		}
		return in.location()
	})
	in, ok := e.update(field)
	if !ok {
		return text, field
	}
	if in.Line > 0 || len(e.Updates) > 1 && !strings.Contains(original, in.Text) {
		text = in.location() + ": " + text
	}
	return text, ""
}

// update returns the update that a server names.
func (e *RemoteError) update(name string) (in Input, ok bool) {
	at := updateIndex.FindStringSubmatch(name)
	if at == nil {
		return in, false
	}
	i, err := strconv.Atoi(at[1])
	if err != nil || i >= len(e.Updates) {
		return in, false
	}
	return e.Updates[i], true
}

// WithInputs lets err name the updates of a write by their places in the input. Do not change updates
// afterwards.
func WithInputs(err error, updates []Input) error {
	var remote *RemoteError
	if errors.As(err, &remote) {
		remote.Updates = updates
	}
	return err
}

// containsValue reports whether text shows value, or the beginning of a long one.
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
		return strings.Trim(why, `"`) // which may contain ": "
	}
	if i := strings.LastIndex(s, ": "); i >= 0 {
		s = s[i+2:]
	}
	return strings.Trim(s, `"`)
}

func OneLine(s string) string {
	return strings.ReplaceAll(strings.TrimSpace(s), "\n", "; ")
}

// RemoteError is the error of a request to a server.
type RemoteError struct {
	Addr    string
	Status  *status.Status
	Updates []Input // of the write that was refused, nil = another request
	usesTLS bool    // the client uses TLS
}

func (e *RemoteError) Error() string {
	return e.Addr + ": " + e.Status.Code().String() + ": " + e.Status.Message()
}

// GRPCStatus returns the status with its details.
func (e *RemoteError) GRPCStatus() *status.Status { return e.Status }
