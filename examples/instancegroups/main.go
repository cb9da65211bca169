// Command instancegroups is an example of a service that uses pemba's IAM. It implements Yandex
// Cloud's InstanceGroupService over simulated machines. See README.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/compute/v1/instancegroup"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"google.golang.org/grpc"
)

func main() {
	var c config
	addr := flag.String("addr", "127.0.0.1:50052", "address to serve gRPC on")
	flag.StringVar(&c.Pemba, "pemba", "127.0.0.1:50051", "address of pemba")
	flag.StringVar(&c.KeyFile, "key-file", "", "key file of this service's account")
	flag.BoolVar(&c.TLS, "tls", false, "connect to pemba with TLS")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	listener, err := net.Listen("tcp", *addr)
	if err == nil {
		fmt.Println("serving instance groups on", listener.Addr())
		err = serve(ctx, listener, c)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// serve serves instance groups until ctx ends, and waits for unfinished operations.
func serve(ctx context.Context, listener net.Listener, c config) error {
	iam, err := connect(ctx, c)
	if err != nil {
		return err
	}
	defer iam.Close()
	s := newService(ctx, iam)
	server := grpc.NewServer()
	instancegroup.RegisterInstanceGroupServiceServer(server, s)
	operation.RegisterOperationServiceServer(server, s.operations)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		<-ctx.Done()
		server.GracefulStop()
	}()
	err = server.Serve(listener)
	if ctx.Err() == nil {
		return err
	}
	<-stopped
	s.operations.wait()
	return nil
}
