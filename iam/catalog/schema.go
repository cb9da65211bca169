package catalog

import (
	"fmt"
	"strconv"
	"strings"
)

// head is the fixed beginning of the schema. It defines the subject and group types, and opens the definition
// of iam.resource.
//
// Membership in system groups is never stored, so callers pass these groups to a check as additional
// subjects. The relation c.node_account has a reserved prefix so that its name cannot collide with a role.
const head = `use expiration
definition iam.userAccount {}
definition iam.serviceAccount {}
definition iam.federatedUser {}
definition iam.system {}
definition iam.group {
	relation member: iam.userAccount | iam.serviceAccount | iam.federatedUser
}
definition iam.resource {
	relation parent: iam.resource
	relation user: iam.userAccount | iam.federatedUser
	relation account: iam.serviceAccount
	relation c.node_account: iam.serviceAccount
	relation r.custom: iam.grant | iam.groupGrant | iam.systemGrant | ` +
	"iam.grant with expiration | iam.groupGrant with expiration | iam.systemGrant with expiration | " + holderTypes

// tail is the fixed end of the schema. It closes iam.resource and defines types that are used only for
// storage: custom roles and their bindings, operations, and record expiry. No permission refers to these
// types.
const tail = `}
definition iam.grant {}
definition iam.groupGrant {}
definition iam.systemGrant {}
definition iam.holder {
	relation role: iam.role | iam.role with expiration
}
definition iam.role {
	relation grants: iam.permission
}
definition iam.permission {}
definition iam.operation {
	relation on: iam.resource
}
definition iam.record {}
definition iam.expiry {
	relation holds: iam.record
}
`

// holderTypes lists the subject types that can hold a role, in schema syntax. It is used to declare each
// role's relation, whose tuples are access bindings and may expire.
const holderTypes = "iam.userAccount | iam.serviceAccount | iam.federatedUser | iam.group#member | iam.system" +
	" | iam.userAccount with expiration | iam.serviceAccount with expiration | iam.federatedUser with expiration" +
	" | iam.group#member with expiration | iam.system with expiration\n"

// A base holds the precomputed parts from which Schema assembles the schema text. Permissions that are
// granted by the same set of roles share one expression, called a class. The size of the schema therefore
// depends mostly on the number of classes.
type base struct {
	// relations is the text that declares the relation of each role.
	relations string
	// classes holds the roles of each class, as indexes into Catalog.roles.
	classes []bits
	// names is the text that declares the schema permissions for all classes and roles.
	names string
	// classOf holds the class of each permission, or -1 if no role grants the permission.
	classOf []int
}

// newBase computes the classes of the catalog's roles and permissions.
func newBase(catalog *Catalog) (*base, error) {
	result := &base{classOf: make([]int, len(catalog.permissions))}
	class := map[string]int{}
	size := 0

	// classFor returns the class number for a set of roles, creating the class if necessary. When it creates
	// a class, it adds the length of the class's expression to size.
	classFor := func(holders bits) int {
		key := holders.key()
		n, known := class[key]
		if !known {
			n = len(result.classes)
			class[key] = n
			result.classes = append(result.classes, holders)
			for i := range holders.all() {
				size += len(catalog.roles[i].ID) + len(rolePrefix) + len(" + ")
			}
		}
		return n
	}

	var relations, names strings.Builder
	roleClass := make([]int, len(catalog.roles))
	for i, r := range catalog.roles {
		relations.WriteString("\trelation " + RelationOf(r.ID) + ": " + holderTypes)
		roleClass[i] = classFor(r.holders)
	}

	for i, holders := range catalog.holdersOf() {
		result.classOf[i] = -1
		if holders != nil {
			result.classOf[i] = classFor(holders)
		}
		if size > maxBase {
			return nil, fmt.Errorf("catalog: more than %d bytes of schema: too many roles and permissions that are shared in too many ways", maxBase)
		}
	}

	for n, holders := range result.classes {
		writeClass(&names, catalog, n, holders)
	}
	for i, r := range catalog.roles {
		writeAlias(&names, r.ID, roleClass[i])
	}

	result.relations = relations.String()
	result.names = names.String()
	return result, nil
}

// holdersOf returns, for each permission, the set of roles that grant it. The set is nil if no role
// does.
func (c *Catalog) holdersOf() []bits {
	holders := make([]bits, len(c.permissions))
	for i, r := range c.roles {
		for _, p := range r.Permissions {
			v := c.indexOf[p]
			if holders[v] == nil {
				holders[v] = newBits(len(c.roles))
			}
			holders[v].add(i)
		}
	}
	return holders
}

// writeClass writes the schema permission for class n. A subject has this permission on a resource if it has
// any of the roles in holders on the resource or an ancestor.
func writeClass(w *strings.Builder, c *Catalog, n int, holders bits) {
	name := className(n)
	w.WriteString("\tpermission " + name + " = ")
	for i := range holders.all() {
		w.WriteString(RelationOf(c.roles[i].ID) + " + ")
	}
	w.WriteString("parent->" + name + "\n")
}

// writeAlias declares a role or permission as another name for a class.
func writeAlias(w *strings.Builder, name string, class int) {
	w.WriteString("\tpermission " + NameOf(name) + " = " + className(class) + "\n")
}

func className(n int) string { return classPrefix + "x" + strconv.Itoa(n) }

// Schema returns the schema for the roles of c. The text is deterministic. Each role becomes a relation
// (see RelationOf) and a schema permission (see NameOf). Each IAM permission becomes a schema permission.
func (c *Catalog) Schema() string {
	var w strings.Builder
	w.WriteString(head)
	w.WriteString(c.base.relations)
	w.WriteString(c.base.names)
	for i, p := range c.permissions {
		if class := c.base.classOf[i]; class >= 0 {
			writeAlias(&w, p, class)
		} else {
			w.WriteString("\tpermission " + NameOf(p) + " = nil\n")
		}
	}
	w.WriteString(tail)
	return w.String()
}
