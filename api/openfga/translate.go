package openfga

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// These are OpenFGA's length limits, in characters, for objects ("type:id") and users ("type:id#relation").
// Package tuple enforces the other rules for names.
const (
	maxObjectLen = 256
	maxUserLen   = 512
)

// splitObject splits "type:id". The ID may be empty.
func splitObject(text string) tuple.Object {
	typ, id, _ := strings.Cut(text, ":")
	return tuple.Object{Type: typ, ID: id}
}

// splitUser splits "type:id", "type:*" or "type:id#relation". It reports whether the text has one of these forms.
func splitUser(text string) (tuple.Subject, bool) {
	object, relation, isUserset := strings.Cut(text, "#")
	o := splitObject(object)
	s := tuple.Subject{Type: o.Type, ID: o.ID, Relation: relation}
	hasValidRelation := !isUserset || (relation != "" && relation != tuple.NonUserset && !s.IsWildcard())
	return s, o.Type != "" && o.ID != "" && hasValidRelation
}

// isLonger reports whether text is longer than the given number of characters.
func isLonger(text string, limit int) bool {
	return len(text) > limit && utf8.RuneCountInString(text) > limit
}

func objectOf(text string) (tuple.Object, *authz.Error) {
	o := splitObject(text)
	if o.Type == "" || o.ID == "" || strings.Contains(o.ID, ":") || isLonger(text, maxObjectLen) {
		return o, invalid("object", text, "use type:id, with one ':' and at most 256 characters")
	}
	return o, nil
}

const userFix = "use type:id, type:* or type:id#relation, with one ':' and at most 512 characters"

func userOf(text string) (tuple.Subject, *authz.Error) {
	s, ok := splitUser(text)
	if !ok || strings.Contains(s.ID, ":") || isLonger(text, maxUserLen) {
		return s, invalid("user", text, userFix)
	}
	return s, nil
}

// queryUserOf parses the user of a check or list request. A wildcard such as "user:*" stands for any user
// that appears in no tuple, so its ID becomes authz.UnnamedID.
func queryUserOf(text string) (tuple.Subject, *authz.Error) {
	s, err := userOf(text)
	if s.IsWildcard() {
		s.ID = authz.UnnamedID
	}
	return s, err
}

// userText formats a subject as an OpenFGA user: "type:id" or "type:id#relation".
func userText(s tuple.Subject) string {
	if s.Relation == "" {
		return s.Type + ":" + s.ID
	}
	return s.Type + ":" + s.ID + "#" + s.Relation
}

// A keyMessage is any of OpenFGA's messages that identify a tuple by user, relation and object.
type keyMessage interface {
	GetUser() string
	GetRelation() string
	GetObject() string
}

func queryOf(key keyMessage, context *structpb.Struct) (q authz.Query, err *authz.Error) {
	q.Permission = key.GetRelation()
	q.Object, err = objectOf(key.GetObject())
	if err != nil {
		return q, err
	}
	q.Subject, err = queryUserOf(key.GetUser())
	if err != nil {
		return q, err
	}
	q.Context, err = contextOf("context", context)
	return q, err
}

// tupleOf converts and validates a tuple with its condition.
func tupleOf(ctx context.Context, key *fga.TupleKey) (t tuple.Tuple, err *authz.Error) {
	t.Relation = key.GetRelation()
	t.Caveat = key.GetCondition().GetName()
	t.Object, err = objectOf(key.GetObject())
	if err != nil {
		return t, err
	}
	t.Subject, err = userOf(key.GetUser())
	if err != nil || key.GetCondition() == nil {
		return t, err
	}

	if t.Caveat == "" {
		return t, Missing("condition.name")
	}
	if err := authz.Yield(ctx); err != nil {
		return t, authz.WorkError(err)
	}

	const field = "condition.context"
	values, err := contextOf(field, key.GetCondition().GetContext())
	if err != nil || values == nil {
		return t, err
	}

	text, encodeErr := json.Marshal(tuple.MarkRounded(values))
	if encodeErr == nil {
		t.Context, encodeErr = tuple.CanonicalContext(text)
	}
	if encodeErr != nil {
		return t, invalid(field, string(text), fmt.Sprintf("a stored context can have at most %d bytes", tuple.MaxContextLen))
	}
	return t, nil
}

// contextualOf converts and validates contextual tuples. If several have the same key, it keeps the
// first.
func contextualOf(ctx context.Context, keys []*fga.TupleKey) (tuples []tuple.Tuple, err *authz.Error) {
	const field = "contextual_tuples"
	if len(keys) > authz.MaxContextual {
		return nil, TooMany(field, len(keys), authz.MaxContextual)
	}
	for i, key := range keys {
		t, err := tupleOf(ctx, key)
		if err != nil {
			if err.Code() != apierr.CodeInvalidArgument && err.Field == "" {
				// The error is not about the tuple: the request was canceled or hit a limit.
				return nil, err
			}
			err = withKey(err, key)
			// An error in the condition keeps its general code.
			if !strings.HasPrefix(err.Field, "condition") {
				err = withCode(err, invalidTuple)
			}
			return nil, inItem(err, field, i)
		}
		if !slices.ContainsFunc(tuples, func(earlier tuple.Tuple) bool { return earlier.Key() == t.Key() }) {
			tuples = append(tuples, t)
		}
	}
	return tuples, nil
}

// newTupleKey converts a stored tuple, with its condition, to OpenFGA's message.
func newTupleKey(t tuple.Tuple) (*fga.TupleKey, error) {
	key := &fga.TupleKey{User: userText(t.Subject), Relation: t.Relation, Object: t.Object.String()}
	if t.Caveat == "" {
		return key, nil
	}
	key.Condition = &fga.RelationshipCondition{Name: t.Caveat, Context: &structpb.Struct{}}
	if t.Context != "" {
		if err := key.Condition.Context.UnmarshalJSON([]byte(t.Context)); err != nil {
			return nil, fmt.Errorf("decode the context of %s: %w", t.Key(), err)
		}
	}
	return key, nil
}
