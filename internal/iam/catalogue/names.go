package catalogue

import (
	"slices"
	"strings"
)

const (
	// MaxName is the maximum length of permissions and kinds, in bytes. Names in a
	// schema have at most 64.
	MaxName = 64
	// MaxRoleID is the maximum length of role IDs, in bytes: the relation of a role
	// is "r." and the ID.
	MaxRoleID = MaxName - len(rolePrefix)

	rolePrefix   = "r." // relations that store access bindings
	classPrefix  = "c." // classes: permissions that several names share
	customPrefix = "k." // classes that include custom roles
)

// taken are words that cannot be role IDs: relations of the resource, and current or
// possible keywords of the schema language.
var taken = []string{
	"parent", "user", "account",
	"all", "and", "any", "caveat", "definition", "expiration", "import", "nil", "not", "or",
	"partial", "permission", "relation", "self", "this", "use", "with",
}

// ValidRoleID reports whether id is a valid role ID: words of letters, digits and
// '-', separated by dots. Each begins with a lower-case letter and ends with a
// letter or digit; a single word has no capitals. Names that the schema itself uses
// are refused.
func ValidRoleID(id string) bool {
	if len(id) > MaxRoleID || !validWords(id) {
		return false
	}
	if !strings.Contains(id, ".") && strings.ToLower(id) != id {
		return false
	}
	return !slices.Contains(taken, id) && !isReserved(id)
}

// validPermission reports whether p has the form SERVICE.RESOURCES.ACTION.
func validPermission(p string) bool {
	return len(p) <= MaxName && strings.Count(p, ".") == 2 && validWords(p) && !isReserved(p)
}

// validKind reports whether k has the form SERVICE.RESOURCE, which is also that of
// permission prefixes.
func validKind(k string) bool {
	return len(k) <= MaxName && strings.Count(k, ".") == 1 && validWords(k) && !isReserved(k)
}

func isReserved(name string) bool {
	return strings.HasPrefix(name, rolePrefix) || strings.HasPrefix(name, classPrefix) || strings.HasPrefix(name, customPrefix)
}

func validWords(s string) bool {
	for word := range strings.SplitSeq(s, ".") {
		if !validWord(word) {
			return false
		}
	}
	return true
}

func validWord(w string) bool {
	if w == "" || w[0] < 'a' || w[0] > 'z' || w[len(w)-1] == '-' {
		return false
	}
	for i := range len(w) {
		c := w[i]
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '-' {
			return false
		}
	}
	return true
}

// NameOf returns the schema's name of a role or permission. The schema language does
// not allow '-', so it becomes '_'. IDs contain no '_', so names stay unique.
func NameOf(roleOrPermission string) string {
	return strings.ReplaceAll(roleOrPermission, "-", "_")
}

// RelationOf returns the relation that stores the access bindings of a role.
func RelationOf(role string) string { return rolePrefix + NameOf(role) }
