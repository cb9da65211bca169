package migrate

import (
	"fmt"

	"github.com/pemba-authz/pemba/schema"
)

// wildcardWarnings describes the relations of a SpiceDB schema whose wildcards mean less in pemba. In SpiceDB,
// team:* also matches the subject team:t#member. That can matter only if the wildcard's type has relations.
func wildcardWarnings(source string) []string {
	s, err := schema.Parse(source)
	if err != nil || schema.ValidateStored(s) != nil {
		// The server refuses this schema, and says why.
		return nil
	}
	dependencies := schema.NewDependencies(s)
	var warnings []string
	for _, d := range s.Definitions {
		for _, r := range d.Relations {
			isReported := map[string]bool{}
			for _, t := range r.Types {
				if !t.Wildcard || isReported[t.Type] || len(s.Definition(t.Type).Relations) == 0 {
					continue
				}
				isReported[t.Type] = true
				effect := "may be denied"
				if dependencies.Polarity(d.Name, r.Name)&schema.Denies != 0 {
					effect = "may escape a ban, and be allowed"
				}
				warnings = append(warnings, fmt.Sprintf(
					"%[1]s#%[2]s accepts %[3]s:*, which SpiceDB also matches with a subject such as %[3]s:ID#%[4]s, and pemba does not; checks of such subjects %[5]s",
					d.Name, r.Name, t.Type, s.Definition(t.Type).Relations[0].Name, effect))
			}
		}
	}
	return warnings
}
