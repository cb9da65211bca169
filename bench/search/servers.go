package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/server"
)

// startPostgres starts a server that listens on a Unix socket in dir.
func startPostgres(ctx context.Context, dir string) (db *sql.DB, stop func(), err error) {
	ctl, err := exec.LookPath("pg_ctl")
	if debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin/pg_ctl"); err != nil && len(debian) > 0 {
		ctl = debian[len(debian)-1]
	} else if err != nil {
		return nil, nil, errors.New("pg_ctl is not in the PATH; install PostgreSQL")
	}
	var attributes syscall.SysProcAttr
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		const nobody = 65534
		attributes.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		if err := os.Chown(dir, nobody, nobody); err != nil {
			return nil, nil, err
		}
	}
	control := func(args ...string) error {
		cmd := exec.Command(ctl, append(args, "-D", "postgres")...)
		cmd.Dir, cmd.SysProcAttr = dir, &attributes
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("pg_ctl %s: %w\n%s", args[0], err, out)
		}
		return nil
	}
	if err := control("initdb", "-o", "-U bench -A trust --no-locale --no-sync"); err != nil {
		return nil, nil, err
	}
	if err := control("start", "-l", "postgres.log", "-o", "-h '' -k "+dir+" -c shared_buffers=512MB -c fsync=off"); err != nil {
		return nil, nil, err
	}
	stop = func() { _ = control("stop", "-m", "immediate") }
	if db, err = sql.Open("postgres", "user=bench dbname=postgres sslmode=disable host="+dir); err == nil {
		err = db.PingContext(ctx)
	}
	if err != nil {
		stop()
	}
	return db, stop, err
}

// startPemba starts a node with the schema, and returns a client that calls it over gRPC.
func startPemba(ctx context.Context, dir string) (c *client.Client, stop func(), err error) {
	node, err := server.Open(ctx, server.Config{DataDir: filepath.Join(dir, "pemba"), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, nil, err
	}
	conn, err := grpc.NewClient(node.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err == nil {
		defer conn.Close()
		_, err = pb.NewSchemaServiceClient(conn).WriteSchema(ctx, &pb.WriteSchemaRequest{Schema: schema})
	}
	if err == nil {
		c, err = client.Dial(client.Config{Addrs: []string{node.Addr()}})
	}
	if err != nil {
		return nil, nil, errors.Join(err, node.Close())
	}
	return c, func() { _ = errors.Join(c.Close(), node.Close()) }, nil
}
