//go:build linux

package histories

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/pemba-authz/pemba/graph"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// schemaText is the schema of every run. A register is a tuple that stores a value in its caveat
// context, so that tests can read back what they wrote. Gates and secrets serve the new-enemy test.
// Groups, folders and documents form the "world" that random checks ask about.
const schemaText = `use expiration

caveat tagged(tag string) {
	tag != ""
}

definition user {}

definition register {
	relation value: user with tagged
	relation claimant: user
	permission overwrite = value
	permission claim = claimant - value
}

definition gate {
	relation member: user
}

definition secret {
	relation viewer: gate#member
	permission view = viewer
}

definition group {
	relation member: user | group#member
}

definition folder {
	relation viewer: user | group#member
	relation banned: user
	permission view = viewer - banned
}

definition doc {
	relation parent: folder
	relation viewer: user | user with expiration | group#member
	relation banned: user
	permission view = (viewer + parent->view) - banned
}
`

// These are the numbers of objects of each type. They are small, so that each check is repeated many times as
// the data changes.
const (
	registers = 6
	users     = 5
	groups    = 4
	folders   = 2
	docs      = 5
)

// registerTuple returns the tuple that stores value in register i. For a deletion, pass "".
func registerTuple(i int, value string) tuple.Tuple {
	t := tuple.Tuple{
		Object:   tuple.Object{Type: "register", ID: fmt.Sprint("r", i)},
		Relation: "value",
		Subject:  tuple.Subject{Type: "user", ID: "it"},
	}
	if value != "" {
		t.Caveat, t.Context = "tagged", fmt.Sprintf(`{"tag":%q}`, value)
	}
	return t
}

// valueOf returns the value in a register's tuple.
func valueOf(t tuple.Tuple) string {
	args, err := tuple.DecodeContext([]byte(t.Context))
	if err != nil {
		return "?" + t.Context
	}
	return fmt.Sprint(args["tag"])
}

// randomTuple returns a random tuple of a group, a folder or a document.
func randomTuple(r *rand.Rand) tuple.Tuple {
	user := tuple.Subject{Type: "user", ID: fmt.Sprint("u", r.IntN(users))}
	g := r.IntN(groups)
	members := tuple.Subject{Type: "group", ID: fmt.Sprint("g", g), Relation: "member"}
	doc := tuple.Object{Type: "doc", ID: fmt.Sprint("d", r.IntN(docs))}
	folder := tuple.Object{Type: "folder", ID: fmt.Sprint("f", r.IntN(folders))}
	userOrGroup := user
	if r.IntN(2) == 0 {
		userOrGroup = members
	}

	switch r.IntN(10) {
	case 0, 1:
		return tuple.Tuple{Object: members.Object(), Relation: "member", Subject: user}
	case 2:
		inner := tuple.Subject{Type: "group", ID: fmt.Sprint("g", g+1), Relation: "member"}
		return tuple.Tuple{Object: members.Object(), Relation: "member", Subject: inner}
	case 3:
		return tuple.Tuple{Object: folder, Relation: "viewer", Subject: userOrGroup}
	case 4:
		return tuple.Tuple{Object: folder, Relation: "banned", Subject: user}
	case 5:
		return tuple.Tuple{Object: doc, Relation: "banned", Subject: user}
	case 6:
		return tuple.Tuple{Object: doc, Relation: "parent", Subject: tuple.Subject{Type: "folder", ID: folder.ID}}
	case 7, 8:
		expires := time.Now().Add(time.Duration(200+r.IntN(2000)) * time.Millisecond)
		return tuple.Tuple{Object: doc, Relation: "viewer", Subject: user, ExpireTime: tuple.ExpireAt(expires)}
	}
	return tuple.Tuple{Object: doc, Relation: "viewer", Subject: userOrGroup}
}

// randomUpdates returns up to three random changes of different tuples.
func randomUpdates(r *rand.Rand) []*pb.Update {
	seen := map[tuple.Key]bool{}
	var out []*pb.Update
	for range 1 + r.IntN(3) {
		t := randomTuple(r)
		if seen[t.Key()] {
			continue
		}
		seen[t.Key()] = true
		if r.IntN(5) < 2 {
			out = append(out, remove(t))
		} else {
			out = append(out, touch(t))
		}
	}
	return out
}

// randomQuery returns a random check of a user against a document, a folder or a group.
func randomQuery(r *rand.Rand) graph.Query {
	q := graph.Query{
		Object:     tuple.Object{Type: "doc", ID: fmt.Sprint("d", r.IntN(docs))},
		Permission: "view",
		Subjects:   []tuple.Subject{{Type: "user", ID: fmt.Sprint("u", r.IntN(users))}},
	}
	switch r.IntN(6) {
	case 0:
		q.Object = tuple.Object{Type: "folder", ID: fmt.Sprint("f", r.IntN(folders))}
	case 1:
		q.Object = tuple.Object{Type: "group", ID: fmt.Sprint("g", r.IntN(groups))}
		q.Permission = "member"
	}
	return q
}

// inWorld reports whether typ is one of the types that randomTuple and randomQuery use.
func inWorld(typ string) bool { return typ == "doc" || typ == "folder" || typ == "group" }
