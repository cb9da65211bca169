// Package rowfilters lists the documents that a user may view, with database/sql and PostgreSQL. The other files in
// its directory do the same with Django, SQLAlchemy, Drizzle and Prisma. docs/guides/row-filters.md explains them, and
// test/suites/sql runs them.
// This package is not part of the supported API and may change in any version.
package rowfilters

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

const pageSize = 20

var columns = client.Columns{
	"id":             {SQL: "documents.id", Type: client.IntegerColumn},
	"folder@folder":  {SQL: "documents.folder_id", Type: client.IntegerColumn},
	"private@user:*": {SQL: "documents.private", Type: client.BooleanColumn},
}

// A Document is a row of the table.
type Document struct {
	ID    int64
	Title string
}

func (d Document) objectID() string { return strconv.FormatInt(d.ID, 10) }

// Open returns a connection pool for PostgreSQL that plans each query for its actual filter.
func Open(url string) (*sql.DB, error) {
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.RuntimeParams["plan_cache_mode"] = "force_custom_plan"
	return stdlib.OpenDB(*config), nil
}

// List returns one page of the documents that a user may view, and their total. The first page has the number 1.
func List(ctx context.Context, pemba *client.Client, db *sql.DB, user tuple.Subject, page int) (documents []Document, total int, err error) {
	filter, err := pemba.RowFilter(ctx, client.RowFilterRequest{Type: "document", Permission: "view", Subject: user, Columns: columns})
	if err != nil {
		return nil, 0, err
	}
	where, args, err := filter.SQL(client.PostgreSQL)
	if err != nil {
		return nil, 0, err
	}
	if err := db.QueryRowContext(ctx, "SELECT count(*) FROM documents WHERE "+where, args...).Scan(&total); err != nil {
		return nil, 0, err
	}
	query := fmt.Sprintf("SELECT id, title FROM documents WHERE %s ORDER BY title, id LIMIT %d OFFSET %d", where, pageSize, (page-1)*pageSize)
	documents, err = readDocuments(ctx, db, query, args)
	if err != nil {
		return nil, 0, err
	}
	documents, err = client.CheckPage(ctx, filter, documents, Document.objectID)
	return documents, total, err
}

// LoadMore returns the next page of the documents that a user may view. after is the last document of the previous page,
// or nil. A short page is the last one. If the user's filter is too large, LoadMore checks unfiltered rows in batches.
func LoadMore(ctx context.Context, pemba *client.Client, db *sql.DB, user tuple.Subject, after *Document) (page []Document, err error) {
	where := "true"
	args := []any{}
	batchSize := 500
	check := func(rows []Document) ([]Document, error) { return checkRows(ctx, pemba, user, rows) }

	filter, err := pemba.RowFilter(ctx, client.RowFilterRequest{Type: "document", Permission: "view", Subject: user, Columns: columns})
	if err == nil {
		where, args, err = filter.SQL(client.PostgreSQL)
		batchSize = pageSize
		check = func(rows []Document) ([]Document, error) {
			return client.CheckPage(ctx, filter, rows, Document.objectID)
		}
	}
	if err != nil && !isTooLarge(err) {
		return nil, err
	}

	for {
		rows, err := readAfter(ctx, db, where, args, after, batchSize)
		if err != nil {
			return nil, err
		}
		allowed, err := check(rows)
		if err != nil {
			return nil, err
		}

		page = append(page, allowed...)
		if len(page) >= pageSize || len(rows) < batchSize {
			return page[:min(len(page), pageSize)], nil
		}
		after = &rows[len(rows)-1]
	}
}

func isTooLarge(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Reason == client.ReasonRowFilterTooLarge
}

// checkRows returns the rows that a user may view. It fails if any of the checks fails.
func checkRows(ctx context.Context, pemba *client.Client, user tuple.Subject, rows []Document) (allowed []Document, err error) {
	var batch []client.Check
	for _, row := range rows {
		object := tuple.Object{Type: "document", ID: row.objectID()}
		batch = append(batch, client.Check{Object: object, Permission: "view", Subject: user})
	}
	response, err := pemba.BatchCheck(ctx, batch)
	if err != nil {
		return nil, err
	}
	for i, result := range response.Results {
		if result.Err != nil {
			return nil, result.Err
		}
		if result.Allowed() {
			allowed = append(allowed, rows[i])
		}
	}
	return allowed, nil
}

// readAfter returns the next rows that match a condition. The ID breaks ties, so the order is total.
func readAfter(ctx context.Context, db *sql.DB, where string, args []any, after *Document, limit int) ([]Document, error) {
	if after != nil {
		where += fmt.Sprintf(" AND (title, id) > ($%d, $%d)", len(args)+1, len(args)+2)
		args = append(args, after.Title, after.ID)
	}
	return readDocuments(ctx, db, fmt.Sprintf("SELECT id, title FROM documents WHERE %s ORDER BY title, id LIMIT %d", where, limit), args)
}

func readDocuments(ctx context.Context, db *sql.DB, query string, args []any) ([]Document, error) {
	rows, err := db.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var documents []Document
	for rows.Next() {
		var d Document
		if err := rows.Scan(&d.ID, &d.Title); err != nil {
			return nil, err
		}
		documents = append(documents, d)
	}
	return documents, rows.Err()
}
