// Search measures three ways to show "the 50 newest documents that I may see", with the rows in
// PostgreSQL and the permissions in pemba. It starts both itself. "make bench-search" runs it, and
// docs/search.md has the results.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

const pageSize = 50

func main() {
	documents := flag.Int("documents", 1_000_000, "number of documents, at least 100,000")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, max(*documents, 100_000)); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, documents int) error {
	dir, err := os.MkdirTemp("", "pemba-search")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	db, stopPostgres, err := startPostgres(ctx, dir)
	if err != nil {
		return err
	}
	defer stopPostgres()
	pemba, stopPemba, err := startPemba(ctx, dir)
	if err != nil {
		return err
	}
	defer stopPemba()
	if err := load(ctx, db, pemba, documents); err != nil {
		return err
	}
	fmt.Println("| the user sees | list all | check all | `Search` | calls | checks | candidates |\n|---|---|---|---|---|---|---|")
	for _, u := range users {
		app := &application{db: db, Client: pemba, user: tuple.Subject{Type: "user", ID: u.id}}
		fmt.Printf("| %s |", u.visibleShare)
		var want []row
		for i, method := range []func(context.Context) ([]row, error){app.listAll, app.checkAll, app.search} {
			got, elapsed, err := measure(ctx, method)
			if err != nil {
				return err
			}
			if i == 0 {
				want = got
			} else if !slices.Equal(got, want) {
				return errors.New("the methods return different pages")
			}
			fmt.Printf(" %.1f |", elapsed.Seconds()*1000)
		}
		fmt.Printf(" %d | %d | %d |\n", app.calls, app.checks, app.candidates)
	}
	return nil
}

// measure calls method repeatedly and returns its page and its median time. It makes at least minCalls
// calls, and up to maxCalls if they fit into a second.
func measure(ctx context.Context, method func(context.Context) ([]row, error)) (page []row, median time.Duration, err error) {
	const minCalls, maxCalls = 3, 21
	var times []time.Duration
	for begin := time.Now(); err == nil && len(times) < maxCalls && (len(times) < minCalls || time.Since(begin) < time.Second); {
		start := time.Now()
		page, err = method(ctx)
		times = append(times, time.Since(start))
	}
	slices.Sort(times)
	return page, times[len(times)/2], err
}

type row struct {
	id      string
	created int
}

// An application fetches a page of documents for one user. It wraps the client to count the calls,
// checks and candidates of the most recent search.
type application struct {
	*client.Client
	db   *sql.DB
	user tuple.Subject

	calls, checks, candidates int
	// isUnfiltered makes ListCandidates report too many candidates, which forces Search to check
	// every row.
	isUnfiltered bool
}

// listAll lists every document that the user can view and lets the database pick the page.
func (a *application) listAll(ctx context.Context) ([]row, error) {
	all := &client.Candidates{}
	for o, err := range a.ListObjects(ctx, client.ListObjectsRequest{Type: "document", Permission: "view", Subject: a.user}) {
		if err != nil {
			return nil, err
		}
		all.IDs = append(all.IDs, o.ID)
	}
	return a.rows(ctx, client.RowQuery[row]{Limit: pageSize, Candidates: all})
}

// checkAll reads rows in order and checks each until the page is full.
func (a *application) checkAll(ctx context.Context) ([]row, error) {
	a.isUnfiltered = true
	defer func() { a.isUnfiltered = false }()
	return a.search(ctx)
}

// search uses client.Search, which narrows the query to candidates before it checks rows.
func (a *application) search(ctx context.Context) ([]row, error) {
	a.calls, a.checks, a.candidates = 0, 0, 0
	page, err := client.Search(ctx, a, client.SearchRequest[row]{
		Type: "document", Permission: "view", Subject: a.user, Through: []string{"folder"}, PageSize: pageSize, MaxChecks: 1 << 30,
		Rows: a.rows, ID: func(r row) string { return r.id },
	})
	return page.Rows, err
}

// rows reads the next rows from the database, newest first, restricted to q's candidates if it has any.
func (a *application) rows(ctx context.Context, q client.RowQuery[row]) (found []row, err error) {
	query, args := "SELECT id, created FROM documents WHERE true", []any{q.Limit}
	if c := q.Candidates; c != nil {
		query += " AND (folder_id = ANY($2) OR id = ANY($3))"
		args = append(args, pq.Array(c.SubjectIDs("folder")), pq.Array(c.IDs))
	}
	if q.After != nil {
		query += fmt.Sprintf(" AND (created, id) < ($%d, $%d)", len(args)+1, len(args)+2)
		args = append(args, q.After.created, q.After.id)
	}
	rows, err := a.db.QueryContext(ctx, query+" ORDER BY created DESC, id DESC LIMIT $1", args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var r row
		if err := rows.Scan(&r.id, &r.created); err != nil {
			return nil, err
		}
		found = append(found, r)
	}
	return found, rows.Err()
}

func (a *application) BatchCheck(ctx context.Context, r client.BatchRequest) (client.BatchAnswer, error) {
	a.calls++
	a.checks += len(r.Questions)
	return a.Client.BatchCheck(ctx, r)
}

func (a *application) ListCandidates(ctx context.Context, r client.CandidatesRequest) (client.Candidates, error) {
	if a.isUnfiltered {
		return client.Candidates{TooMany: true}, nil
	}
	found, err := a.Client.ListCandidates(ctx, r)
	a.calls++
	a.candidates = len(found.IDs) + len(found.Subjects["folder"])
	return found, err
}
