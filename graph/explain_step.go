package graph

import (
	"fmt"

	"github.com/pemba-authz/pemba/tuple"
)

// StepKind is the kind of a step of an explanation. The API uses the same numbers (permission.proto).
type StepKind uint8

const (
	// StepRelation is the relation Object#Relation. It normally has a StepTuple child for each tuple that is
	// shown. In a schema translated from another model, a relation may have an expression, which is then the
	// child.
	StepRelation StepKind = iota + 1
	// StepPermission is the permission Object#Relation. Its only child is its expression.
	StepPermission
	// StepUnion allows the subjects if any child does.
	StepUnion
	// StepIntersection allows the subjects if every child does.
	StepIntersection
	// StepExclusion allows the subjects if the first child does and the second does not.
	StepExclusion
	// StepArrow allows the subjects if any child does. Its children are the tuples that the arrow follows. In
	// a chained arrow such as a->b->c, each tuple leads to the StepArrow for b->c.
	StepArrow
	// StepAll allows the subjects if it has children and all of them do.
	StepAll
	// StepTuple is the tuple in Step.Tuple. If the tuple is followed, its child explains where it leads.
	StepTuple
	// StepSelf allows the object itself.
	StepSelf
	// StepMember means that the userset Object#Relation is itself a subject of the query.
	StepMember
	// StepNil allows nobody.
	StepNil
	// StepSkipped was not evaluated, is explained elsewhere, or was left out. Its Note says which.
	StepSkipped
	// StepCycle leads back to Object#Relation, which is being explained in an enclosing step.
	StepCycle
)

// String returns the name of the kind in lower case, such as "union".
func (k StepKind) String() string {
	return [...]string{"", "relation", "permission", "union", "intersection", "exclusion", "arrow",
		"all", "tuple", "self", "member", "nil", "skipped", "cycle"}[k]
}

// Outcome is the result of a step.
type Outcome uint8

const (
	// OutcomeSkipped means that the step was not evaluated.
	OutcomeSkipped Outcome = iota
	OutcomeDenied
	OutcomeConditional
	// OutcomeFailed means that evaluating the step ended in an error.
	OutcomeFailed
	OutcomeAllowed
)

// String returns the name of the outcome in lower case, such as "denied".
func (o Outcome) String() string {
	return [...]string{"skipped", "denied", "conditional", "failed", "allowed"}[o]
}

// Step is one step of an explanation. Its outcome is for all subjects of the query
// together.
type Step struct {
	Kind StepKind
	// Object and Relation are set if the step stands for a relation or permission.
	Object   tuple.Object
	Relation string
	// Text is the step's expression in the schema. For a relation, it lists the subject types.
	Text string
	// Tuple is set in a StepTuple.
	Tuple *tuple.Tuple
	// Contextual is set if Tuple came with the query, as a contextual tuple or an override.
	Contextual bool
	// Expired is set if Tuple has expired, or if an override hides it.
	Expired bool
	// Caveat is set if the caveat of Tuple was evaluated.
	Caveat  *CaveatUse
	Outcome Outcome
	// Missing lists the caveat parameters that a conditional outcome depends on, sorted by name.
	Missing []string
	// Err is the error message if the outcome is OutcomeFailed.
	Err string
	// Note is an optional remark for a human reader.
	Note string
	// Grant holds the paths from the subjects to this step's object. It is set for:
	//
	//   - the root step;
	//   - the operands of an intersection or exclusion that is not allowed as a whole;
	//   - the children of the tuples of an .all() that is not allowed as a whole.
	//
	// A denied or skipped step never has a Grant.
	Grant *Grant
	// Children are the steps that the outcome depends on. The most relevant tuples come first.
	Children []*Step
}

// CaveatUse is an evaluation of a caveat for a tuple.
type CaveatUse struct {
	Name string
	// Expression is the body of the caveat in the schema.
	Expression string
	// Context holds the arguments from the tuple and the query, as a JSON object with sorted keys.
	// A long value is replaced by its size.
	Context string
	Outcome Outcome
	// Missing lists the parameters that a conditional outcome depends on, sorted by name.
	Missing []string
	// Err is the error message if the outcome is OutcomeFailed.
	Err string
}

// Cut limits the tree to the given number of levels below s. Deeper steps are replaced by a StepSkipped step.
func (s *Step) Cut(levels int) { s.cut(levels, levels, s) }

// cut implements Cut. It keeps only the remaining levels below s. The other two arguments are used in the
// note of the StepSkipped step.
func (s *Step) cut(levels, remaining int, enclosing *Step) {
	if s.Relation != "" {
		enclosing = s
	}
	if remaining > 0 {
		for _, c := range s.Children {
			c.cut(levels, remaining-1, enclosing)
		}
		return
	}
	if len(s.Children) > 0 {
		note := fmt.Sprintf("omitted because it is more than %d levels deep; explain %s#%s separately", levels, enclosing.Object, enclosing.Relation)
		s.Children = []*Step{{Kind: StepSkipped, Note: note}}
	}
}
