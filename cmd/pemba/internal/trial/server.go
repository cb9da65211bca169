package trial

import (
	"context"
	"fmt"
	"strings"
)

// UserAgent identifies the requests of a trial in the logs of both servers.
const UserAgent = "pemba-trial"

// An API identifies the peer's API. A trial uses the same API for both the peer and pemba.
type API string

// These are the APIs.
const (
	OpenFGAAPI API = "OpenFGA"
	SpiceDBAPI API = "SpiceDB"
)

// MarshalText returns the name in lower case, like the other fixed values in the output of --json.
func (a API) MarshalText() ([]byte, error) { return []byte(strings.ToLower(string(a))), nil }

// A Server sends queries to a server through OpenFGA's or SpiceDB's API. It is safe for concurrent use.
type Server interface {
	// Send sends one read-only request, and does not retry it. Its errors are of type *Failure.
	Send(context.Context, Query) (Result, error)
}

// A Decision is the result of a check.
type Decision string

// These are the decisions. Only SpiceDB's API has conditional ones.
const (
	Allowed     Decision = "allowed"
	Denied      Decision = "denied"
	Conditional Decision = "conditional"

	// Rejected means that the peer rejected a check as invalid, while pemba allowed it. The trial assigns
	// this value itself, and a Server never returns it.
	Rejected Decision = "rejected"
)

// A Result is the result of a check or of a list query.
type Result struct {
	// Decision is empty for a list.
	Decision Decision

	// Entries maps each ID in a list to its decision. A subject that a wildcard excludes is Denied.
	Entries map[string]Decision

	// NamesExclusions is true if Entries lists every subject that is excluded from a wildcard. OpenFGA's API
	// cannot report exclusions.
	NamesExclusions bool

	// IsTruncated is true if the server reported that it truncated the list at its result limit. Only pemba
	// reports this.
	IsTruncated bool
}

// maxEntries limits the number of entries in one list, to bound its memory use.
const maxEntries = 1_000_000

// add adds an entry to a list. SpiceDB may return the same ID once for each path that leads to it, in which
// case Allowed takes precedence.
func (r *Result) add(id string, d Decision) error {
	if r.Entries == nil {
		r.Entries = map[string]Decision{}
	}
	if len(r.Entries) == maxEntries {
		return &Failure{Kind: InvalidQuery, Code: "too long", Message: fmt.Sprintf("the list has more than %d entries, which is too long to compare", maxEntries)}
	}
	if r.Entries[id] != Allowed {
		r.Entries[id] = d
	}
	return nil
}

// differingEntries returns the IDs that only one list has, or that have different decisions.
func differingEntries(a, b Result) (ids []string) {
	for id, decision := range a.Entries {
		if b.Entries[id] != decision {
			ids = append(ids, id)
		}
	}
	for id := range b.Entries {
		if a.Entries[id] == "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// A Failure is the error of one request.
type Failure struct {
	Kind FailureKind

	// Code is the HTTP status, the gRPC code or a similar short text. A report groups failures by it.
	Code    string
	Message string
}

func (f *Failure) Error() string { return f.Code + ": " + f.Message }

// A FailureKind classifies a Failure.
type FailureKind uint8

const (
	// Broken means that the server is unreachable or overloaded, or had an internal error.
	Broken FailureKind = iota

	// TimedOut means that the deadline of the client or of the server has passed.
	TimedOut

	// InvalidQuery means that the query is invalid, lacks context or exceeds a limit such as the depth.
	InvalidQuery

	// Unauthorized means that the server does not accept the key.
	Unauthorized

	// NotFound means that the store does not exist.
	NotFound
)
