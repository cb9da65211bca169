package guard

import "github.com/pemba-authz/pemba/internal/authz"

// The tests' methods have rows, too.
func init() {
	for _, name := range []string{"a.Service/Do", "a.Plain/Do", "a.Bare/Do", "POST /do", "/do", "/keyed"} {
		scopes[name] = authz.ScopeCheck
	}
}
