// Notes is a small HTTP service that asks pemba who may read and edit its notes. The tutorial,
// docs/start/go.md, explains it.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"

	"github.com/pemba-authz/pemba/client"
)

func main() {
	addr := flag.String("addr", "127.0.0.1:8080", "serve HTTP on this address")
	flag.Parse()
	pemba, err := client.Dial(client.Config{
		Addrs:          []string{cmp.Or(os.Getenv("PEMBA_ADDR"), "127.0.0.1:50051")},
		ReadYourWrites: true,
	})
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", *addr)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("notes on http://%s\n", listener.Addr())
	log.Fatal(http.Serve(listener, newService(pemba)))
}
