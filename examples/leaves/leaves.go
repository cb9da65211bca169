// Package leaves is an example of an application that keeps the tuples of its documents in its own database, and
// sends them to pemba as contextual tuples. Copy it and adapt it; docs/guides/leaves.md explains it.
// This package is not part of the supported API and may change in any version.
package leaves

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// maxContextual is the maximum number of contextual tuples in one request, and also the maximum number of
// checks.
const maxContextual = 1000

// A Library decides who may view the documents in a database. It is safe for concurrent use.
type Library struct {
	// DB is the primary database. A replica could still have a share that was revoked, or lack a ban.
	DB    *sql.DB
	Pemba *client.Client
}

// tuplesSQL reads all tuples of the given documents. It is one statement, so it sees a consistent snapshot of
// the database.
const tuplesSQL = `
SELECT id, 'folder', 'folder:' || folder_id FROM documents WHERE id = ANY($1)
UNION ALL
SELECT document_id, relation, subject FROM document_tuples WHERE document_id = ANY($1)`

// candidatesSQL selects the next page of documents that are in one of the folders $1, or shared with one of
// the subjects $2.
const candidatesSQL = `
(SELECT id FROM documents WHERE folder_id = ANY($1) AND id > $3 ORDER BY id LIMIT $4)
UNION
(SELECT DISTINCT document_id FROM document_tuples
 WHERE subject = ANY($2) AND relation = 'viewer' AND document_id > $3 ORDER BY 1 LIMIT $4)
ORDER BY 1 LIMIT $4`

// CanView reports whether a user may view a document.
func (l *Library) CanView(ctx context.Context, user tuple.Subject, id string) (bool, error) {
	tuples, err := l.readTuples(ctx, []string{id})
	if err != nil {
		return false, err
	}
	return l.Pemba.Check(ctx, client.Check{Object: document(id), Permission: "view", Subject: user, ContextualTuples: tuples[id]})
}

// List returns up to size documents that a user may view, sorted by ID. It starts after the ID after, which
// is empty for the first page. A page with fewer than size documents is the last one.
func (l *Library) List(ctx context.Context, user tuple.Subject, after string, size int) ([]string, error) {
	folders, err := l.listIDs(ctx, "folder", "view", user)
	if err != nil {
		return nil, err
	}
	groups, err := l.listIDs(ctx, "group", "member", user)
	if err != nil {
		return nil, err
	}
	subjects := []string{user.String()}
	for _, group := range groups {
		subjects = append(subjects, "group:"+group+"#member")
	}

	var page []string
	for len(page) < size {
		candidates, err := l.readCandidates(ctx, folders, subjects, after, size-len(page))
		if err != nil {
			return nil, err
		}
		if len(candidates) == 0 {
			break
		}
		allowed, err := l.filter(ctx, user, candidates)
		if err != nil {
			return nil, err
		}
		page = append(page, allowed...)
		after = candidates[len(candidates)-1]
	}
	return page, nil
}

// listIDs returns the objects of a type on which the user may have a permission. It includes conditional
// results, because the IDs only select candidates, which are checked later.
func (l *Library) listIDs(ctx context.Context, typ, permission string, user tuple.Subject) ([]string, error) {
	page, err := l.Pemba.ListObjectsPage(ctx, client.ObjectQuery{Type: typ, Permission: permission, Subject: user, IncludeConditional: true, IncludeErrors: true})
	if err != nil {
		return nil, fmt.Errorf("list the %ss of %s: %w", typ, user, err)
	}
	var ids []string
	for _, result := range page.Results {
		ids = append(ids, result.ID)
	}
	return ids, nil
}

// filter returns the documents in ids that the user may view. It checks them in batches. It never splits one
// document's tuples across batches, because an omitted ban would have no effect.
func (l *Library) filter(ctx context.Context, user tuple.Subject, ids []string) ([]string, error) {
	tuples, err := l.readTuples(ctx, ids)
	if err != nil {
		return nil, err
	}

	var allowed []string
	for len(ids) > 0 {
		var batch []client.Check
		var contextual []tuple.Tuple
		for _, id := range ids[:min(len(ids), maxContextual)] {
			if len(batch) > 0 && len(contextual)+len(tuples[id]) > maxContextual {
				break
			}
			batch = append(batch, client.Check{Object: document(id), Permission: "view", Subject: user})
			contextual = append(contextual, tuples[id]...)
		}
		// Checks with the same contextual tuples share one request.
		for i := range batch {
			batch[i].ContextualTuples = contextual
		}

		response, err := l.Pemba.BatchCheck(ctx, batch)
		if err != nil {
			return nil, fmt.Errorf("check documents: %w", err)
		}
		for i, result := range response.Results {
			if result.Err != nil {
				return nil, fmt.Errorf("check document %s: %w", ids[i], result.Err)
			}
			if result.Decision == client.Allowed {
				allowed = append(allowed, ids[i])
			}
		}
		ids = ids[len(batch):]
	}
	return allowed, nil
}

// readTuples returns all tuples of each of the documents.
func (l *Library) readTuples(ctx context.Context, ids []string) (map[string][]tuple.Tuple, error) {
	rows, err := l.DB.QueryContext(ctx, tuplesSQL, ids)
	if err != nil {
		return nil, fmt.Errorf("read the tuples of documents: %w", err)
	}
	defer rows.Close()
	tuples := map[string][]tuple.Tuple{}
	for rows.Next() {
		var id, relation, text string
		if err := rows.Scan(&id, &relation, &text); err != nil {
			return nil, fmt.Errorf("read the tuples of documents: %w", err)
		}
		// A row that cannot be read must fail the check, because it may be a ban.
		subject, err := tuple.ParseSubject(text)
		if err != nil {
			return nil, fmt.Errorf("read the tuples of document %s: %w", id, err)
		}
		tuples[id] = append(tuples[id], tuple.Tuple{Object: document(id), Relation: relation, Subject: subject})
	}
	return tuples, rows.Err()
}

func (l *Library) readCandidates(ctx context.Context, folders, subjects []string, after string, limit int) ([]string, error) {
	rows, err := l.DB.QueryContext(ctx, candidatesSQL, folders, subjects, after, limit)
	if err != nil {
		return nil, fmt.Errorf("select documents: %w", err)
	}
	defer rows.Close()
	var ids []string
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			return nil, fmt.Errorf("select documents: %w", err)
		}
		ids = append(ids, id)
	}
	return ids, rows.Err()
}

func document(id string) tuple.Object { return tuple.Object{Type: "document", ID: id} }
