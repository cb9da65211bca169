package authz

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// maxContextualRelations limits the length of ContextualRelations.
const maxContextualRelations = 16

// ContextualRelations lists relations whose tuples are sent with each query instead of being stored, such as
// group memberships from an ID token. Each entry has the form TYPE#RELATION.
//
// A query fails unless each listed relation meets two conditions:
//   - It can only grant access. If it could deny access, a query that omits its tuples would miss a ban.
//   - It has no stored tuples. A stored tuple could outlive the membership that it claims.
type ContextualRelations []string

// verify checks that the relations can only grant access under the schema g, and that v stores none of their
// tuples for the given subject.
func (relations ContextualRelations) verify(g *graph.Graph, v store.View, subject tuple.Subject) error {
	if len(relations) > maxContextualRelations {
		return &Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitItemCount,
			Limit:   maxContextualRelations,
			Field:   "contextual_relations",
			Message: fmt.Sprintf("the request names %d contextual relations", len(relations)),
			Fix:     fmt.Sprintf("name at most %d", maxContextualRelations),
		}
	}
	for _, name := range relations {
		if err := contextualRelation(name).verify(g, v, subject); err != nil {
			return err
		}
	}
	return nil
}

// verifyBatch is like verify, but covers the subjects of all queries in a batch.
func (relations ContextualRelations) verifyBatch(g *graph.Graph, v store.View, queries []Query) error {
	if len(relations) == 0 || len(queries) == 0 {
		return nil
	}
	err := relations.verify(g, v, queries[0].Subject)
	for _, name := range relations {
		for i := 1; err == nil && i < len(queries); i++ {
			if queries[i].Subject != queries[i-1].Subject {
				err = contextualRelation(name).requireUnstored(v, queries[i].Subject)
			}
		}
	}
	return err
}

// A contextualRelation is one entry of ContextualRelations.
type contextualRelation string

func (c contextualRelation) verify(g *graph.Graph, v store.View, subject tuple.Subject) error {
	typ, name, _ := strings.Cut(string(c), "#")
	var relation *schema.Relation
	if d := g.Schema().Definition(typ); d != nil {
		relation = d.Relation(name)
	}
	// A stored wildcard or userset could claim a membership without naming the subject.
	isIndirect := func(t schema.TypeRestriction) bool { return t.Wildcard || t.Relation != "" }
	switch {
	case relation == nil || relation.Rewrite != nil || slices.ContainsFunc(relation.Types, isIndirect):
		return c.rejection("the schema must define it as a relation without wildcards and usersets", "change the schema")
	case g.Dependencies().Polarity(typ, name) != schema.Grants:
		return c.rejection("it can revoke access, which queries without its tuples would not see", "do not use it in an exclusion; ban single subjects instead")
	}
	return c.requireUnstored(v, subject)
}

func (c contextualRelation) requireUnstored(v store.View, subject tuple.Subject) error {
	typ, name, _ := strings.Cut(string(c), "#")
	if subject.Type == "" || subject.ID == "" {
		// The query is invalid and will be rejected later. Return now, because a filter without a subject
		// would scan the whole tenant.
		return nil
	}
	for t := range v.Tuples(tuple.Filter{Type: typ, Relation: name, SubjectType: subject.Type, SubjectID: subject.ID}) {
		return c.rejection(fmt.Sprintf("the tuple %s is stored", t.Key()), "delete it")
	}
	return nil
}

func (c contextualRelation) rejection(problem, fix string) *Error {
	return &Error{
		Reason:  apierr.InvalidState,
		Detail:  apierr.Case("contextual_relation_not_allowed"),
		Field:   "contextual_relations",
		Value:   string(c),
		Message: fmt.Sprintf("the tuples of %.200q come only with queries, but %s", string(c), problem),
		Fix:     fix,
	}
}
