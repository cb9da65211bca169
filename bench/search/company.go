package main

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/lib/pq"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

const schema = `definition user {}
definition folder {
  relation parent: folder
  relation viewer: user
  permission view = viewer + parent->view
}
definition document {
  relation folder: folder
  relation viewer: user
  relation banned: user
  permission view = (viewer + folder->view) - banned
}`

// users lists the users to measure, each with the folder that they can view. The folders form a tree
// in which each has ten children: f contains f0 to f9, and so on down to f9999. Only the innermost
// folders hold documents. The oldest tenth of the documents is below f0, and the rest are spread at
// random over the other folders.
var users = []struct{ visibleShare, id, folder string }{
	{"20 documents", "guest", ""},
	{"0.1 %", "member", "f123"},
	{"1 %", "lead", "f12"},
	{"10 %", "director", "f1"},
	{"the oldest 10 %", "archivist", "f0"},
	{"nearly all", "admin", "f"},
}

// load writes the same documents to the database and to pemba.
func load(ctx context.Context, db *sql.DB, pemba *client.Client, documents int) error {
	r := rand.New(rand.NewPCG(1, 1))
	var updates []client.Update
	add := func(typ, id, relation, subjectType, subject string) {
		updates = append(updates, client.Update{Op: client.Touch, Tuple: tuple.Tuple{
			Object: tuple.Object{Type: typ, ID: id}, Relation: relation, Subject: tuple.Subject{Type: subjectType, ID: subject},
		}})
	}
	// Build the tree of folders. A folder's parent has the same name without the last digit.
	for digits, n := 1, 10; digits <= 4; digits, n = digits+1, n*10 {
		for i := range n {
			name := fmt.Sprintf("f%0*d", digits, i)
			add("folder", name, "parent", "folder", name[:digits])
		}
	}
	// Put each document into an innermost folder. One in 200 bans a user, and the guest can view 20.
	ids, folders := make([]string, documents), make([]string, documents)
	for i := range documents {
		leaf := 1000 + r.IntN(9000)
		if i < documents/10 {
			leaf = r.IntN(1000)
		}
		ids[i] = fmt.Sprint("d", i)
		folders[i] = fmt.Sprintf("f%04d", leaf)
		add("document", ids[i], "folder", "folder", folders[i])
		if i%200 == 0 {
			add("document", ids[i], "banned", "user", users[1+r.IntN(len(users)-1)].id)
		}
		if i%(documents/20) == 7 {
			add("document", ids[i], "viewer", "user", "guest")
		}
	}
	for _, u := range users[1:] {
		add("folder", u.folder, "viewer", "user", u.id)
	}
	for part := range slices.Chunk(updates, 1000) {
		if _, err := pemba.Write(ctx, client.WriteRequest{Updates: part}); err != nil {
			return fmt.Errorf("write tuples: %w", err)
		}
	}
	// The table gets the same documents. A document's position serves as its creation time.
	_, err := db.ExecContext(ctx, "CREATE TABLE documents AS SELECT * FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS t(id, folder_id, created)",
		pq.Array(ids), pq.Array(folders))
	if err == nil {
		_, err = db.ExecContext(ctx, `ALTER TABLE documents ADD PRIMARY KEY (id);
			CREATE INDEX ON documents (created, id);
			CREATE INDEX ON documents (folder_id, created, id);
			ANALYZE documents`)
	}
	return err
}
