package migrate

import (
	"fmt"

	"github.com/pemba-authz/pemba/schema"
)

// A wildcardShape identifies the wildcard tuples of the form objectType:ID#relation@subjectType:*, for any
// ID.
type wildcardShape struct{ objectType, relation, subjectType string }

// wildcardDifferences finds the wildcards in a SpiceDB schema that match fewer subjects in pemba, and returns
// an explanation for each. In SpiceDB, team:* also matches the userset team:t#member. In pemba, it does not.
//
// A wildcard that can deny access is reported if its type has any relation. A wildcard that only grants
// access is reported only if the schema uses usersets of that type. The narrower rule avoids noise:
// otherwise, merely defining user#manager would flag every grant to user:*.
func wildcardDifferences(s *schema.Schema) map[wildcardShape]error {
	if s.IsOpenFGA() || schema.ValidateStored(s) != nil {
		return nil
	}

	var wildcards []wildcardShape
	hasUsersets := map[string]bool{}
	for _, d := range s.Definitions {
		for _, r := range d.Relations {
			for _, t := range r.Types {
				hasUsersets[t.Type] = hasUsersets[t.Type] || t.Relation != ""
				if t.Wildcard && len(s.Definition(t.Type).Relations) > 0 {
					wildcards = append(wildcards, wildcardShape{d.Name, r.Name, t.Type})
				}
			}
		}
	}

	dependencies := schema.NewDependencies(s)
	differences := map[wildcardShape]error{}
	for _, w := range wildcards {
		effect := "may lose access"
		if dependencies.Polarity(w.objectType, w.relation)&schema.Denies != 0 {
			effect = "may escape this ban"
		} else if !hasUsersets[w.subjectType] {
			continue
		}
		differences[w] = fmt.Errorf("SpiceDB also matches this wildcard with a userset such as %s:ID#%s, and pemba does not, so that subject %s; "+
			"replace the tuple, or cut over only if no application checks such subjects", w.subjectType, s.Definition(w.subjectType).Relations[0].Name, effect)
	}
	return differences
}
