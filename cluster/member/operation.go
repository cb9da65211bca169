package member

// Operation is an operator's request to the leader.
type Operation struct {
	Kind  OperationKind
	ID    string // of the member to change
	Force bool   // accept that too few voters that answer may remain

	Caller, Address string // the operator, for the audit trail
}

// OperationKind is the kind of an Operation.
type OperationKind string

const (
	Remove   OperationKind = "remove"
	Promote  OperationKind = "promote"
	Demote   OperationKind = "demote"
	Transfer OperationKind = "transfer"
)
