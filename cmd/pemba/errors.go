package main

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// explain formats an error in one line. For an error of a server, that is its message with the field,
// the value and what to do.
func explain(err error) string {
	var remote *remoteError
	if !errors.As(err, &remote) {
		return oneLine(err.Error())
	}
	text := remote.status.Message()
	if reasonOf(remote.status) == "" {
		text = transportText(remote)
	}
	line := oneLine(remote.withDetails(text))
	if prefix, ok := strings.CutSuffix(err.Error(), remote.Error()); ok {
		return prefix + line
	}
	return line
}

// transportText formats an error of gRPC itself, not of a server.
func transportText(e *remoteError) string {
	text := e.status.Message()
	switch code := e.status.Code(); {
	case code == codes.Unavailable && e.tls && strings.Contains(text, "certificate has expired or is not yet valid"):
		return fmt.Sprintf("no TLS connection to %s (%s); renew the server's certificate or correct the clock", e.addr, lastClause(text))
	case code == codes.Unavailable && e.tls && (strings.Contains(text, "certificate is valid for ") || strings.Contains(text, "cannot validate certificate for ")):
		return fmt.Sprintf("no TLS connection to %s (%s); use a name from the server's certificate in --addr, or issue a certificate for this name", e.addr, lastClause(text))
	case code == codes.Unavailable && e.tls && handshakeFailed(text):
		return fmt.Sprintf("no TLS connection to %s (%s); set --tls-ca to the authority of the server's certificate, and --tls-cert and --tls-key if the server requires a client certificate", e.addr, lastClause(text))
	case code == codes.Unavailable && !e.tls && strings.Contains(text, "reading server preface"):
		return fmt.Sprintf("%s does not accept plaintext (%s); use --tls or --tls-ca if it requires TLS", e.addr, lastClause(text))
	case code == codes.Unavailable:
		return fmt.Sprintf("no server answers at %s (%s); start one with \"pemba serve\" or set --addr", e.addr, lastClause(text))
	case code == codes.DeadlineExceeded:
		return fmt.Sprintf("no answer from %s before the timeout; increase --timeout, or see with \"pemba cluster status\" whether there is a leader", e.addr)
	case code == codes.Unimplemented && strings.HasPrefix(text, "unknown service "):
		return fmt.Sprintf("%s is not a node of pemba, or has an earlier version without this command; set --addr to an upgraded node", e.addr)
	case code == codes.Unimplemented && strings.HasPrefix(text, "unknown method "):
		return fmt.Sprintf("%s has a version of pemba without this command; use the address of a node that has been upgraded", e.addr)
	case code == codes.Internal && strings.Contains(text, "header list size"):
		return fmt.Sprintf("the key or ID token is too long for %s; servers with --oidc-issuer accept ID tokens of up to 128 KiB", e.addr)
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
func (e *remoteError) withDetails(text string) string {
	field, value, fix := "", "", ""
	for _, d := range e.status.Details() {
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
	text, field = e.atInput(text, field)
	if value != "" && !quotes(text, value) && reasonOf(e.status) != "SCHEMA_ORPHANS_TUPLES" { // whose message tells more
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

// atInput puts the place of the update that field names before text, and replaces the paths of other
// updates in text by their places. It returns the new text and the field, "" = text names it.
func (e *remoteError) atInput(text, field string) (string, string) {
	if len(e.updates) == 0 {
		return text, field
	}
	told := text
	text = updateIndex.ReplaceAllStringFunc(text, func(index string) string {
		in, ok := e.update(index)
		switch {
		case !ok:
			return index
		case in.line == 0 && strings.Contains(told, in.text):
			return "another argument"
		}
		return in.place()
	})
	in, ok := e.update(field)
	if !ok {
		return text, field
	}
	if in.line > 0 || len(e.updates) > 1 && !strings.Contains(told, in.text) {
		text = in.place() + ": " + text
	}
	return text, ""
}

// update returns the update that a server names.
func (e *remoteError) update(name string) (in input, ok bool) {
	at := updateIndex.FindStringSubmatch(name)
	if at == nil {
		return in, false
	}
	i, err := strconv.Atoi(at[1])
	if err != nil || i >= len(e.updates) {
		return in, false
	}
	return e.updates[i], true
}

// placed lets err name the updates of a write by their places in the input. Do not change updates
// afterwards.
func placed(err error, updates []input) error {
	var remote *remoteError
	if errors.As(err, &remote) {
		remote.updates = updates
	}
	return err
}

// quotes reports whether text shows value, or the beginning of a long one.
func quotes(text, value string) bool {
	const most = 64
	if len(value) > most {
		value = strings.ToValidUTF8(value[:most], "")
	}
	return strings.Contains(text, value) || strings.Contains(text, strings.Trim(strconv.Quote(value), `"`))
}

func reasonOf(s *status.Status) string {
	for _, d := range s.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return ""
}

// lastClause returns the last part of a nested message, such as "connection refused".
func lastClause(s string) string {
	if _, why, ok := strings.Cut(s, "x509: "); ok {
		return strings.Trim(why, `"`) // which may contain ": "
	}
	if i := strings.LastIndex(s, ": "); i >= 0 {
		s = s[i+2:]
	}
	return strings.Trim(s, `"`)
}

func oneLine(s string) string {
	return strings.ReplaceAll(strings.TrimSpace(s), "\n", "; ")
}

// statusOf finds the gRPC status in err, with its own message.
func statusOf(err error) (*status.Status, bool) {
	var s interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &s) {
		return nil, false
	}
	return s.GRPCStatus(), true
}

// remoteError is the error of a request to a server.
type remoteError struct {
	addr    string
	status  *status.Status
	updates []input // of the write that was refused, nil = another request
	tls     bool    // the client uses TLS
}

func (e *remoteError) Error() string {
	return e.addr + ": " + e.status.Code().String() + ": " + e.status.Message()
}
