package native

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// These limits on requests are documented in the .proto files.
const (
	maxContextBytes  = 64 << 10 // bytes of caveat context in one check
	maxItems         = 1000     // checks in one batch
	maxPreconditions = 100      // preconditions in one write
	maxSchemaBytes   = 1 << 20  // bytes in the text of a schema
	maxTokenBytes    = 256      // bytes in a consistency token
)

// objectOf converts an object without validating it. A nil message becomes the zero Object, which
// fails validation later because its names are empty.
func objectOf(o *pembav1.Object) tuple.Object {
	return tuple.Object{Type: o.GetType(), ID: o.GetId()}
}

// subjectOf converts a subject. The relation "..." (tuple.NonUserset) means that the subject has no relation,
// and becomes the empty string.
func subjectOf(s *pembav1.Subject) tuple.Subject {
	sub := tuple.Subject{Type: s.GetType(), ID: s.GetId(), Relation: s.GetRelation()}
	if sub.Relation == tuple.NonUserset {
		sub.Relation = ""
	}
	return sub
}

// tupleOf converts and validates a tuple. Errors use the field argument as the tuple's path in the request.
func tupleOf(ctx context.Context, field string, p *pembav1.Tuple) (tuple.Tuple, error) {
	t := tuple.Tuple{
		Object:   objectOf(p.GetObject()),
		Relation: p.GetRelation(),
		Subject:  subjectOf(p.GetSubject()),
	}
	if err := t.Key().Validate(); err != nil {
		return tuple.Tuple{}, tupleFieldError(field, err)
	}

	if c := p.GetCaveat(); c != nil {
		if err := authz.Yield(ctx); err != nil {
			return tuple.Tuple{}, err
		}
		context, err := tuple.CanonicalContext([]byte(c.GetContextJson()))
		if err != nil {
			return tuple.Tuple{}, tupleFieldError(field, err)
		}
		t.Caveat = c.GetName()
		if !tuple.ValidType(t.Caveat) {
			return tuple.Tuple{}, invalid(field+".caveat.name", t.Caveat, "a caveat that the schema declares, or no caveat at all")
		}
		t.Context = context
	}

	expires, err := expiryOf(field, p.GetExpireTime())
	if err != nil {
		return tuple.Tuple{}, err
	}
	t.ExpireTime = expires
	return t, nil
}

// expiryOf converts the expiry time of a tuple. It returns the zero value if p is nil.
func expiryOf(field string, p *timestamppb.Timestamp) (tuple.Expiry, error) {
	if p == nil {
		return tuple.Expiry{}, nil
	}
	expires := tuple.ExpireAt(p.AsTime())
	if p.CheckValid() != nil || !expires.IsValid() {
		return tuple.Expiry{}, invalid(field+".expire_time", p.AsTime().Format(time.RFC3339Nano),
			"an expiry must be after the start of 1970, and before the year 10000")
	}
	return expires, nil
}

// isEpochExpiry reports whether e is in 1970. Such a time usually comes from seconds that were read as
// milliseconds. The expired tuple has no effect of its own, but it would replace, and so lift, a permanent ban.
func isEpochExpiry(e tuple.Expiry) bool {
	const startOf1971 = int64(365 * 24 * time.Hour)
	return !e.IsZero() && e.UnixNano() < startOf1971
}

// epochExpiryError returns the error for a tuple that expires in 1970. The field argument is the tuple's path.
func epochExpiryError(field string, t tuple.Tuple) error {
	return &authz.Error{
		Reason:  apierr.InvalidField,
		Field:   field + ".expire_time",
		Value:   t.ExpireTime.String(),
		Message: fmt.Sprintf("the expiry of %q is in 1970, so it was probably computed with the wrong time unit", truncate(t.Key().String())),
		Fix:     "correct the time; only to restore a tuple that was stored with this expiry, use --allow-epoch-expiry or set allow_epoch_expiry",
	}
}

// contextualTuplesOf converts and validates the contextual tuples of a request.
func contextualTuplesOf(ctx context.Context, ps []*pembav1.Tuple) ([]tuple.Tuple, error) {
	const field = "contextual_tuples"
	if len(ps) == 0 {
		return nil, nil
	}
	if len(ps) > authz.MaxContextual {
		return nil, tooMany(field, len(ps), authz.MaxContextual)
	}
	return tuplesOf(ctx, field, ps)
}

// tuplesOf converts and validates the tuples of a list field.
func tuplesOf(ctx context.Context, field string, ps []*pembav1.Tuple) ([]tuple.Tuple, error) {
	ts := make([]tuple.Tuple, len(ps))
	for i, p := range ps {
		t, err := tupleOf(ctx, elementPath(field, i), p)
		if err != nil {
			return nil, err
		}
		ts[i] = t
	}
	return ts, nil
}

// contextOf decodes the JSON caveat context of a check. It returns nil if text is empty.
func contextOf(field, text string) (map[string]any, error) {
	if text == "" {
		return nil, nil
	}
	if len(text) > maxContextBytes {
		return nil, tooLong(field, len(text), maxContextBytes)
	}
	m, err := tuple.DecodeContext([]byte(text))
	if err != nil {
		return nil, invalid(field, text, err.Error())
	}
	return m, nil
}

// filterOf converts and validates a filter. Errors use the field argument as the filter's path in the
// request.
func filterOf(field string, p *pembav1.TupleFilter) (tuple.Filter, error) {
	if len(p.GetIds())+len(p.GetRelations())+len(p.GetSubject().GetIds()) > 0 {
		return tuple.Filter{}, invalid(field, "", "only Read accepts lists of IDs or relations; use id and relation")
	}
	return filterWithoutListsOf(field, p)
}

// filterWithoutListsOf is like filterOf, but ignores the lists of IDs and relations.
func filterWithoutListsOf(field string, p *pembav1.TupleFilter) (tuple.Filter, error) {
	f := tuple.Filter{
		Type:            p.GetType(),
		ID:              p.GetId(),
		IDPrefix:        p.GetIdPrefix(),
		Relation:        p.GetRelation(),
		SubjectType:     p.GetSubject().GetType(),
		SubjectID:       p.GetSubject().GetId(),
		SubjectRelation: p.GetSubject().GetRelation(),
	}
	if p.GetSubject() != nil && f.SubjectType+f.SubjectID+f.SubjectRelation == "" {
		return f, missing(field+".subject.type", "a subject filter needs the type of the subject, or another field")
	}
	if err := f.Validate(); err != nil {
		return f, tupleFieldError(field, err)
	}
	return f, nil
}

// optionalFilterOf converts and validates an optional filter. If p is nil, it returns the zero Filter,
// which matches every tuple.
func optionalFilterOf(field string, p *pembav1.TupleFilter) (tuple.Filter, error) {
	if p == nil {
		return tuple.Filter{}, nil
	}
	return filterOf(field, p)
}

// elementPath returns the path of element i of a repeated field, such as "items[3]".
func elementPath(field string, i int) string { return field + "[" + strconv.Itoa(i) + "]" }

// validateObjectRelation returns an error if o is not a valid object or relation is not a valid relation
// name.
func validateObjectRelation(field string, o tuple.Object, relation string) error {
	if err := o.Validate("object"); err != nil {
		return tupleFieldError(field, err)
	}
	if !tuple.ValidName(relation) {
		return invalid(field+".relation", relation, "the name of a relation of the schema")
	}
	return nil
}

// An evaluatedRequest is a request that evaluates a permission.
type evaluatedRequest interface {
	GetContextJson() string
	GetContextualTuples() []*pembav1.Tuple
	GetConsistency() *pembav1.Consistency
}

// inputsOf converts and validates the inputs that all evaluation requests share: the caveat context, the
// contextual tuples and the consistency.
func inputsOf(ctx context.Context, r evaluatedRequest) (map[string]any, []tuple.Tuple, authz.Consistency, error) {
	values, err := contextOf("context_json", r.GetContextJson())
	if err != nil {
		return nil, nil, authz.Consistency{}, err
	}
	contextual, err := contextualTuplesOf(ctx, r.GetContextualTuples())
	if err != nil {
		return nil, nil, authz.Consistency{}, err
	}
	consistency, err := consistencyOf(r.GetConsistency())
	return values, contextual, consistency, err
}
