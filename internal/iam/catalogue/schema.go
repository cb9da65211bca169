package catalogue

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// MaxCustomGrants limits the total number of permissions in all custom roles. At the limit, the
// schema has about 7 MB and compiles in half a second. Schema does not check the limit, so its
// callers must.
const MaxCustomGrants = 200_000

// head begins the schema. It defines the subjects and groups, and opens the definition of
// iam.resource. Members of system groups are never stored, so callers pass these groups as additional
// subjects. The relation c.node_account has a reserved prefix so that it cannot collide with a role.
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
`

// tail ends the schema. It closes iam.resource and defines the types that index a resource's
// operations and the expiry of records.
const tail = `}
definition iam.operation {
	relation on: iam.resource
}
definition iam.record {}
definition iam.expiry {
	relation holds: iam.record
}
`

// holderTypes ends the declaration of every role's relation with the types of subjects that can hold a
// role. Each tuple of such a relation is one access binding, which may expire.
const holderTypes = ": iam.userAccount | iam.serviceAccount | iam.federatedUser | iam.group#member | iam.system" +
	" | iam.userAccount with expiration | iam.serviceAccount with expiration | iam.federatedUser with expiration" +
	" | iam.group#member with expiration | iam.system with expiration\n"

// A base is the part of a schema that does not depend on custom roles. Permissions that are granted
// by the same set of roles share one expression, called a class. The size of the schema therefore
// depends mostly on the number of classes.
type base struct {
	// relations is the text that declares the relation of each role.
	relations string
	// classes holds the roles of each class, as indexes into Catalogue.roles.
	classes []bits
	// names is the text that declares the schema permissions for all classes and roles.
	names string
	// classOf holds the class of each permission, or -1 if no role grants the permission.
	classOf []int
}

// newBase computes the classes of c's roles and permissions.
func newBase(c *Catalogue) (*base, error) {
	b := &base{classOf: make([]int, len(c.permissions))}
	class := map[string]int{}
	size := 0
	// classFor returns the number of the class with these roles, and creates the class if it is new.
	// It adds the length of a new class's expression to size.
	classFor := func(holders bits) int {
		key := holders.key()
		n, known := class[key]
		if !known {
			n = len(b.classes)
			class[key] = n
			b.classes = append(b.classes, holders)
			for i := range holders.all() {
				size += len(c.roles[i].ID) + len(rolePrefix) + len(" + ")
			}
		}
		return n
	}
	var relations, names strings.Builder
	roleClass := make([]int, len(c.roles))
	for i, r := range c.roles {
		relations.WriteString("\trelation " + RelationOf(r.ID) + holderTypes)
		roleClass[i] = classFor(r.holders)
	}
	for i, holders := range c.holdersOf() {
		b.classOf[i] = -1
		if holders != nil {
			b.classOf[i] = classFor(holders)
		}
		if size > maxBase {
			return nil, fmt.Errorf("catalogue: more than %d bytes of schema: too many roles and permissions that are shared in too many ways", maxBase)
		}
	}
	for n, holders := range b.classes {
		writeClass(&names, c, n, holders)
	}
	for i, r := range c.roles {
		writeAlias(&names, r.ID, classPrefix, roleClass[i])
	}
	b.relations = relations.String()
	b.names = names.String()
	return b, nil
}

// holdersOf returns, for each permission, the set of roles that grant it. The set is nil if no role
// does.
func (c *Catalogue) holdersOf() []bits {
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

// writeClass declares class n. The class holds if one of its roles is bound on the resource, or if
// the class holds on the resource's parent.
func writeClass(w *strings.Builder, c *Catalogue, n int, holders bits) {
	name := className(classPrefix, n)
	w.WriteString("\tpermission " + name + " = ")
	for i := range holders.all() {
		w.WriteString(RelationOf(c.roles[i].ID) + " + ")
	}
	w.WriteString("parent->" + name + "\n")
}

// writeAlias declares a role or permission as another name for a class.
func writeAlias(w *strings.Builder, name, prefix string, class int) {
	w.WriteString("\tpermission " + NameOf(name) + " = " + className(prefix, class) + "\n")
}

func className(prefix string, n int) string { return prefix + "x" + strconv.Itoa(n) }

// Schema returns the schema for the roles of c and the custom roles. The text is deterministic and
// does not depend on the order of custom. Each role becomes a relation (see RelationOf) and a schema
// permission (see NameOf). Each IAM permission becomes a schema permission.
//
// A custom role with an invalid ID, or one that is already used, is omitted and
// grants nothing. If several have the same ID, the first one counts.
func (c *Catalogue) Schema(custom []CustomRole) string {
	custom = c.validCustomRoles(custom)
	var w strings.Builder
	// Reserve an estimate of the size, so that the builder rarely has to grow.
	w.Grow(len(head) + len(c.base.relations) + len(c.base.names) + 64*len(c.permissions) + 256*len(custom))
	w.WriteString(head)
	w.WriteString(c.base.relations)
	for _, r := range custom {
		w.WriteString("\trelation " + RelationOf(r.ID) + holderTypes)
	}
	w.WriteString(c.base.names)
	for _, r := range custom {
		name := NameOf(r.ID)
		w.WriteString("\tpermission " + name + " = " + RelationOf(r.ID) + " + parent->" + name + "\n")
	}
	c.writePermissions(&w, custom)
	w.WriteString(tail)
	return w.String()
}

// validCustomRoles returns the custom roles whose IDs are valid and unused, sorted by ID.
func (c *Catalogue) validCustomRoles(custom []CustomRole) []CustomRole {
	sorted := slices.Clone(custom)
	slices.SortStableFunc(sorted, func(a, b CustomRole) int { return strings.Compare(a.ID, b.ID) })
	sorted = slices.CompactFunc(sorted, func(a, b CustomRole) bool { return a.ID == b.ID })
	return slices.DeleteFunc(sorted, func(r CustomRole) bool {
		return !ValidRoleID(r.ID) || c.roleOf[r.ID] != nil || c.HasPermission(r.ID)
	})
}

// A mix identifies the roles that grant a permission when custom roles are among them. It combines a
// class of the catalogue with a set of custom roles.
type mix struct {
	class int
	roles string // indexes of the custom roles, as text
}

// writePermissions declares every IAM permission, and an additional class for each distinct mix.
func (c *Catalogue) writePermissions(w *strings.Builder, custom []CustomRole) {
	// For each permission, collect the ascending indexes of the custom roles that grant it.
	holders := make([][]int, len(c.permissions))
	for i, r := range custom {
		for _, p := range r.Permissions {
			v, known := c.indexOf[p]
			if known && (len(holders[v]) == 0 || holders[v][len(holders[v])-1] != i) {
				holders[v] = append(holders[v], i)
			}
		}
	}
	mixes := map[mix]int{}
	for v, p := range c.permissions {
		class := c.base.classOf[v]
		switch {
		case len(holders[v]) == 0 && class < 0:
			w.WriteString("\tpermission " + NameOf(p) + " = nil\n")
		case len(holders[v]) == 0:
			writeAlias(w, p, classPrefix, class)
		default:
			m := mix{class, fmt.Sprint(holders[v])}
			n, known := mixes[m]
			if !known {
				n = len(mixes)
				mixes[m] = n
				writeMix(w, n, class, custom, holders[v])
			}
			writeAlias(w, p, customPrefix, n)
		}
	}
}

// writeMix declares custom class n as the union of a class of the catalogue, if there is one, and of
// the custom roles whose indexes are in holders.
func writeMix(w *strings.Builder, n, class int, custom []CustomRole, holders []int) {
	name := className(customPrefix, n)
	w.WriteString("\tpermission " + name + " = ")
	if class >= 0 {
		w.WriteString(className(classPrefix, class) + " + ")
	}
	for _, i := range holders {
		w.WriteString(RelationOf(custom[i].ID) + " + ")
	}
	w.WriteString("parent->" + name + "\n")
}
