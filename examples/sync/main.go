// Sync is a small HTTP service that keeps its teams and documents in PostgreSQL, and asks pemba who
// may use them. It writes no tuples: "pemba sync follow" derives them from its tables. README.md
// shows how to run it.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pemba-authz/pemba/client"
)

func main() {
	addr := flag.String("addr", "127.0.0.1:8080", "serve HTTP on this address")
	wait := flag.Duration("wait", 2*time.Second, "how long a request waits for its change to reach pemba")
	flag.Parse()
	db, err := pgxpool.New(context.Background(), os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	pemba, err := client.Dial(client.Config{Addrs: []string{cmp.Or(os.Getenv("PEMBA_ADDR"), "127.0.0.1:50051")}})
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", *addr)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("documents on http://%s\n", listener.Addr())
	log.Fatal(http.Serve(listener, newService(db, pemba, *wait)))
}
