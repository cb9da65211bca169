package pglog

import (
	"context"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/apierr"
)

// A refusedError explains why an operation of Raft does not exist with a database.
type refusedError struct{ message, fix string }

func (e *refusedError) Error() string { return e.message + "; " + e.fix }

// Refusal returns the parts of the error for the client.
func (e *refusedError) Refusal() (reason apierr.Reason, message, fix string) {
	return apierr.RaftOnly, e.message, e.fix
}

var errNoMembers = &refusedError{"nodes that use a database have no members and no leader", "start or stop nodes as you need them"}

var errNoHashes = &refusedError{"nodes that use a database hold different tenants, so they have no common hash", "omit --hash"}

// ErrNoWholeBackup refuses a backup of all tenants, which no node holds.
var ErrNoWholeBackup error = &refusedError{
	"nodes that use a database cannot back up all tenants at once", `back up the database with PostgreSQL's tools, or one tenant with "pemba backup --tenant"`,
}

// AddNode always fails, because there are no members.
func (n *Node) AddNode(context.Context, string) (string, error) { return "", errNoMembers }

// Operate always fails, because there are no members.
func (n *Node) Operate(context.Context, member.Operation) (string, error) { return "", errNoMembers }
