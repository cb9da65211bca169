package main

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/bench/postgres"
	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/server"
)

// startPostgres starts a server that listens on a Unix socket in dir.
func startPostgres(ctx context.Context, dir string) (db *sql.DB, stop func(), err error) {
	server, err := postgres.Start(dir, "shared_buffers=512MB", "fsync=off")
	if err != nil {
		return nil, nil, err
	}
	stop = server.Stop
	db, err = sql.Open("postgres", server.URI())
	if err == nil {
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
