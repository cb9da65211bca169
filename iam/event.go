package iam

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
)

// Event is the audit trail entry for a change. It is stored as JSON in the same command as the change, and
// omits anything that can be derived from the command's tuples. It never contains secrets.
type Event struct {
	// Readers lists the organizations that may see the event, as IDs separated by spaces. The audit trail
	// indexes events by this field, which must come first in the JSON encoding. See encodeEvent.
	Readers string `json:"readers,omitempty"`

	// Kind is the kind of change, such as "CreateFolder". eventTypes maps it to a public name.
	Kind      string      `json:"kind"`
	Status    EventStatus `json:"status,omitempty"`
	Operation string      `json:"operation,omitempty"`

	// Path is the changed resource, followed by the ancestors that it had at the time. It is empty if the
	// change affects all organizations.
	Path EventPath `json:"path,omitempty"`
	// NewPath is the resource's new path if the change moved it. Readers who have no access to Path are shown
	// NewPath instead.
	NewPath EventPath `json:"newPath,omitempty"`
	// Name is the resource's name at the time of the change.
	Name string `json:"name,omitempty"`

	// Organizations is set instead of Path if the change was made in several organizations.
	// Each of them sees the event as its own and does not learn about the others.
	Organizations []string `json:"organizations,omitempty"`
	// Personal is true if the event concerns a user account rather than an organization, as a sign-in does.
	// Such an event has no Path, and only operators see it.
	Personal bool `json:"personal,omitempty"`

	// Subject is the caller. It is zero for changes that the server makes itself.
	Subject      Subject `json:"subject,omitzero"`
	Impersonator Subject `json:"impersonator,omitzero"`
	// For is the end user on whose behalf the caller acted. See Call.UserToken.
	For Subject `json:"for,omitzero"`
	// KeyID and TokenID identify the credentials that the caller used.
	KeyID   string `json:"keyId,omitempty"`
	TokenID string `json:"tokenId,omitempty"`

	// Method is the API method, such as "/yandex.cloud.iam.v1.KeyService/List". It is set for calls that were
	// rejected or that stored nothing.
	Method     string `json:"method,omitempty"`
	Parameters []byte `json:"parameters,omitempty"`
	RequestID  string `json:"requestId,omitempty"`
	UserAgent  string `json:"userAgent,omitempty"`

	Users   []string `json:"users,omitempty"`   // IDs of affected users
	Logins  []string `json:"logins,omitempty"`  // IDs of affected refresh tokens
	Revoked string   `json:"revoked,omitempty"` // ID of a revoked IAM token
}

// EventPath is a resource followed by its ancestors. Almost every event has a path, so it is
// encoded compactly, as KIND/ID pairs separated by spaces.
type EventPath []Resource

// MarshalText implements encoding.TextMarshaler.
func (p EventPath) MarshalText() ([]byte, error) {
	var text []byte
	for _, r := range p {
		text = append(append(text, r.String()...), ' ')
	}
	return bytes.TrimSuffix(text, []byte{' '}), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *EventPath) UnmarshalText(text []byte) error {
	*p = nil
	for r := range strings.FieldsSeq(string(text)) {
		*p = append(*p, resourceOf(r))
	}
	return nil
}

// EventStatus is the state of an operation at the time of an event.
type EventStatus string

const (
	EventDone EventStatus = ""
	// EventStarted marks the start of a deletion that is delayed or needs several commands.
	EventStarted  EventStatus = "STARTED"
	EventRunning  EventStatus = "RUNNING"
	EventCanceled EventStatus = "CANCELLED"
)

// Kinds of events for changes without an operation.
const (
	initializeEvent        = "Initialize"
	createSigningKeyEvent  = "CreateSigningKey"
	deleteSigningKeysEvent = "DeleteSigningKeys"
	createDataKeyEvent     = "CreateDataKey"
	replaceMasterKeyEvent  = "ReplaceMasterKey"
	abandonMasterKeyEvent  = "AbandonMasterKey"
	updateCatalogEvent     = "UpdateCatalogue" // stored in this spelling
	loginEvent             = "CreateRefreshToken"
	revokeTokenEvent       = "RevokeToken"
	impersonationEvent     = "CreateTokenForAccount"
	ephemeralKeyEvent      = "CreateEphemeralKey"
	// gapEvent marks a gap in the audit trail: a range of events that no node stores anymore.
	gapEvent = "LostEvents"
)

// event builds the audit event that describes the change and its operation.
func (c *change) event() (*Event, error) {
	op := c.op
	e := c.call.event(op.Kind)
	e.Operation = op.ID
	if !op.Done {
		e.Status = EventStarted
	}
	e.setCaller(c.caller)
	if c.user != nil {
		e.For = c.user.Subject
	}
	for _, u := range op.Users {
		e.Users = append(e.Users, u.ID)
	}
	if op.User != nil {
		e.Users = append(e.Users, op.User.ID)
	}
	e.Users = append(e.Users, op.SubjectIDs...)
	e.Users = e.Users[c.reportedUsers:]
	e.Logins = op.LoginIDs
	e.Organizations = op.Organizations
	e.Personal = op.Personal
	e.NewPath = c.newPath
	path, err := op.path(c.view)
	if err != nil {
		return nil, err
	}
	return e, c.locate(e, path)
}

// event returns a new event with the request ID, user agent and parameters of the call.
func (c *Call) event(kind string) *Event {
	e := &Event{Kind: kind, RequestID: c.RequestID, UserAgent: shortText(c.UserAgent, maxUserAgent)}
	if c.Parameters != nil {
		e.Parameters = c.Parameters()
	}
	return e
}

// setCaller records p as the caller of the event.
func (e *Event) setCaller(p *Principal) {
	e.Subject = p.Subject
	e.Impersonator = p.Impersonator
	e.KeyID = p.KeyID
	e.TokenID = p.TokenID
}

// setBearer records the holder of a token as the caller of the event.
func (e *Event) setBearer(claims *credential.Claims) {
	e.Subject = Subject{SubjectType(claims.SubjectType), claims.SubjectID}
	e.Impersonator = Subject{SubjectType(claims.ImpersonatorType), claims.ImpersonatorID}
	e.KeyID = claims.KeyID
	e.TokenID = claims.ID
}

// path returns the resource of the operation and its ancestors.
func (op *Operation) path(v *authz.ReservedView) ([]Resource, error) {
	_, exists := parentOf(v, op.Resource)
	switch {
	case op.Resource == Resource{}:
		return nil, nil
	case len(op.Above) > 0:
		return append([]Resource{op.Resource}, op.Above...), nil
	case exists || op.Parent == Resource{}:
		return pathOf(v, op.Resource)
	}
	// The resource is not in the hierarchy yet, so its ancestors are found through its parent.
	above, err := pathOf(v, op.Parent)
	return append([]Resource{op.Resource}, above...), err
}

// locate sets the path of the event and the name of its resource.
func (c *change) locate(e *Event, path []Resource) error {
	if len(path) == 0 {
		return nil
	}
	e.Path = path
	key := namedRecord(path[0])
	if key == "" {
		return nil
	}
	// Prefer the record that this change writes, because it may create or rename the resource.
	value, _ := c.view.Record(key)
	for _, u := range c.write.Records {
		if u.Key == key && !u.Delete {
			value = u.Value
		}
	}
	var err error
	e.Name, err = nameIn(value)
	return err
}

// namedRecord returns the key of the record that contains a resource's name, or "" if resources
// of this kind have no name.
func namedRecord(r Resource) string {
	switch r.Kind {
	case OrganizationKind:
		return organizationKey(r.ID)
	case CloudKind:
		return cloudKey(r.ID)
	case FolderKind:
		return folderKey(r.ID)
	case ServiceAccountKind:
		return accountKey(r.ID)
	case GroupKind:
		return groupKey(r.ID)
	case RoleKind:
		return roleKey(r.ID)
	case FederationKind:
		return federationKey(r.ID)
	case WorkloadFederationKind:
		return workloadFederationKey(r.ID)
	}
	return ""
}

// nameIn returns the "name" field of a JSON record, or "" if record is nil.
func nameIn(record []byte) (string, error) {
	if record == nil {
		return "", nil
	}
	var named struct {
		Name string `json:"name"`
	}
	if err := json.Unmarshal(record, &named); err != nil {
		return "", internalError("read a name", err)
	}
	return named.Name, nil
}

// operatorsReader is the value of Event.Readers for events that belong to no organization. Such events are
// listed with the events of the first organization, whose owners are the operators.
const operatorsReader = "operators"

// encodeEvent sets e.Readers to the organizations that may see the event, and returns the JSON encoding of e.
func encodeEvent(e *Event) []byte {
	ids := slices.Concat(organizationsOf(e.Path, nil), organizationsOf(e.NewPath, nil), e.Organizations)
	e.Readers = cmp.Or(strings.Join(slices.Compact(ids), " "), operatorsReader)
	return encode(e)
}

// setEvent adds an event to the command of a change, and notes which organizations the change concerns.
func (c *change) setEvent(e *Event) {
	c.write.Event = encodeEvent(e)
	c.organizations = organizationsOf(e.Path, e.Organizations)
}

// setJobEvent adds the audit event for one command of a deletion job. The event has no caller, because the
// caller is recorded in the event that started the job. No event is added if the job has no operation, as
// when cleaning up after a deleted user.
func (c *change) setJobEvent(d *deletion, status EventStatus) error {
	if len(d.Operations) == 0 {
		return nil
	}
	var op Operation
	if found, err := load(c.view, operationKey(d.Operations[0]), &op); err != nil || !found {
		return err
	}
	path, err := op.path(c.view)
	if err != nil {
		return err
	}
	if op.Resource.Kind == OrganizationKind && status == EventRunning {
		// Hide this step from operators, who may learn that the organization was deleted but not
		// what it contained.
		path = path[:1]
	}
	e := &Event{Kind: op.Kind, Status: status, Operation: op.ID}
	if err := c.locate(e, path); err != nil {
		return err
	}
	c.setEvent(e)
	return nil
}

// setLoginEvent adds the audit event for a new login.
func (c *change) setLoginEvent(call *Call, l *Login) error {
	e := call.event(loginEvent)
	e.Subject = l.subject()
	e.Users = []string{l.UserID}
	e.Logins = []string{l.ID}
	return c.setCallerEvent(e, l.FederationID)
}

// setRevokedEvent adds the audit event for the revocation of an IAM token. Whoever holds a token
// may revoke it, so the event names the token's subject as the caller.
func (c *change) setRevokedEvent(call *Call, claims *credential.Claims) error {
	e := call.event(revokeTokenEvent)
	e.setBearer(claims)
	e.Revoked = claims.ID
	return c.setCallerEvent(e, "")
}

// setCallerEvent adds an audit event about the caller itself, such as a sign-in. The caller is e.Subject. If
// the caller is a federated user who is not stored yet, federationID must name the user's federation.
func (c *change) setCallerEvent(e *Event, federationID string) error {
	path, err := homeOf(c.view, e.Subject, federationID)
	if err != nil {
		return err
	}
	if err := c.locate(e, path); err != nil {
		return err
	}
	e.Personal = len(path) == 0
	c.setEvent(e)
	if e.Personal {
		c.userAccount = e.Subject
	}
	return nil
}

// homeOf returns the resource path under which audit events about a subject are filed:
//
//   - For a service account, the path starts at the account itself.
//   - For a federated user, it starts at the user's federation. If the user is not stored yet, federationID
//     identifies the federation.
//   - For a user account, the path is empty. Any organization can add any user account, and doing so must
//     not change which events other organizations see.
func homeOf(v *authz.ReservedView, who Subject, federationID string) ([]Resource, error) {
	if who.Type == ServiceAccount {
		return pathOf(v, Resource{ServiceAccountKind, who.ID})
	}
	u := User{FederationID: federationID}
	if _, err := load(v, userKey(who.ID), &u); err != nil {
		return nil, err
	}
	if u.FederationID != "" {
		return pathOf(v, Resource{FederationKind, u.FederationID})
	}
	return nil, nil
}
