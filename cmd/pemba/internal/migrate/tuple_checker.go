package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"

	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A tupleChecker finds tuples that would behave differently in pemba than in the source, even if copied
// exactly. Pemba may ignore such a tuple, fail to evaluate it, or reach a different result. A tupleChecker is
// safe for concurrent use.
type tupleChecker struct {
	// models is sorted newest first. Tuples are checked against all models, because an application may pin
	// any model of an OpenFGA store.
	models []checkedModel
}

// A checkedModel is a model of an OpenFGA store, or the schema of a SpiceDB.
type checkedModel struct {
	id     string
	schema *schema.Schema

	// wildcards explains each kind of wildcard tuple that matches fewer subjects in pemba than in the source.
	wildcards map[wildcardShape]error

	// caveats compiles each caveat on first use.
	caveats map[string]func() (*schema.CompiledCaveat, error)
}

// newTupleChecker returns a checker for an OpenFGA store's models, given oldest first, or for a single
// SpiceDB schema. It uses only the Id and Schema fields. It skips models that do not parse, because the
// cluster reports a better error for them.
func newTupleChecker(models ...*internalpb.StoreModel) *tupleChecker {
	c := &tupleChecker{}
	// Skip duplicate models. Many applications write the same model again at every startup.
	isSeen := map[string]bool{}
	for _, m := range slices.Backward(models) {
		if isSeen[m.GetSchema()] {
			continue
		}
		isSeen[m.GetSchema()] = true
		s, err := schema.Parse(m.GetSchema())
		if err != nil {
			continue
		}
		model := checkedModel{id: m.GetId(), schema: s, wildcards: wildcardDifferences(s), caveats: map[string]func() (*schema.CompiledCaveat, error){}}
		for _, caveat := range s.Caveats {
			model.caveats[caveat.Name] = sync.OnceValues(func() (*schema.CompiledCaveat, error) { return schema.CompileCaveat(caveat) })
		}
		c.models = append(c.models, model)
	}
	return c
}

// checkWildcard returns an error if t's subject is a wildcard that matches fewer subjects in pemba than in
// the source.
func (m checkedModel) checkWildcard(t tuple.Tuple) error {
	if !t.Subject.IsWildcard() {
		return nil
	}
	return m.wildcards[wildcardShape{t.Object.Type, t.Relation, t.Subject.Type}]
}

// check returns nil if pemba evaluates t in the same way as the source. Otherwise it returns an error that
// explains the difference and how to fix it. The error does not include t.
func (c *tupleChecker) check(t tuple.Tuple) error {
	if len(c.models) == 0 {
		return nil
	}
	isCurrent := c.models[0].allows(t)
	if isCurrent && t.Caveat == "" {
		return c.models[0].checkWildcard(t)
	}

	for i, m := range c.models {
		var err error
		switch {
		case m.allows(t):
			err = cmp.Or(m.checkContext(t), m.checkWildcard(t))
		case !m.schema.IsOpenFGA():
			// The schema does not allow this tuple, but SpiceDB would still evaluate it.
			err = m.schema.ExplainNotAllowed(t)
		case !isCurrent && m.allowsBySubjectType(t):
			// Do not report a tuple that the newest model allows. Old models cannot be deleted, so the user
			// would have no way to fix the problem.
			err = errOtherSubjectKind
		}
		if err != nil && i > 0 {
			return fmt.Errorf("in the older model %s: %w", m.id, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

var errOtherSubjectKind = errors.New("the model requires another condition for this kind of user, so pemba ignores the tuple, " +
	"but OpenFGA before 1.18.2 evaluates it; delete the tuple, or allow it in a new model")

// restrictions returns the type restrictions of t's relation, or nil if the model lacks the relation.
func (m checkedModel) restrictions(t tuple.Tuple) []schema.TypeRestriction {
	if d := m.schema.Definition(t.Object.Type); d != nil {
		if r := d.Relation(t.Relation); r != nil {
			return r.Types
		}
	}
	return nil
}

func matchesSubject(r schema.TypeRestriction, s tuple.Subject) bool {
	return r.Type == s.Type && r.Relation == s.Relation && r.Wildcard == s.IsWildcard()
}

// allows reports whether the model allows t. It does not check the caveat context.
func (m checkedModel) allows(t tuple.Tuple) bool {
	return slices.ContainsFunc(m.restrictions(t), func(r schema.TypeRestriction) bool {
		return matchesSubject(r, t.Subject) && r.Caveat == t.Caveat && r.Expiration == !t.ExpireTime.IsZero()
	})
}

// allowsBySubjectType reports whether OpenFGA before 1.18.2 would accept t. Those versions match the subject
// and the condition separately, so the two may match different restrictions on the same type. For example,
// [user, user:* with c] allows "user:ann with c", and [group, group#member with c] allows "group:a#member"
// without a condition.
func (m checkedModel) allowsBySubjectType(t tuple.Tuple) bool {
	hasSubject, hasCondition := false, false
	for _, r := range m.restrictions(t) {
		hasSubject = hasSubject || matchesSubject(r, t.Subject)
		isPlain := r.Relation == "" && !r.Wildcard
		hasCondition = hasCondition || (r.Type == t.Subject.Type && r.Caveat == t.Caveat && (t.Caveat != "" || isPlain))
	}
	return hasSubject && hasCondition
}

func (m checkedModel) checkContext(t tuple.Tuple) error {
	compile, ok := m.caveats[t.Caveat]
	if !ok {
		return nil
	}
	caveat, err := compile()
	if err != nil {
		// The fault is in the model, not in the tuple. The cluster will report it when the model is written.
		return nil
	}
	var context map[string]any
	if t.Context != "" {
		context, err = tuple.DecodeContext([]byte(t.Context))
		if err != nil {
			return err
		}
	}
	return caveat.CheckMigrated(context)
}
