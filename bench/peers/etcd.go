package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	etcd "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/tuple"
)

// etcdServer is the backend for etcd. It supports only writes, and stores each tuple as a key without a
// value.
type etcdServer struct {
	conns []*grpc.ClientConn
}

// install does nothing. Only writes are measured on etcd, and they need no existing data.
func (s *etcdServer) install(context.Context, *bench.Population) (time.Duration, error) {
	return 0, nil
}

func (s *etcdServer) remove(context.Context) error { return nil }

func (s *etcdServer) close() { closeAll(s.conns) }

func (s *etcdServer) clients() []bench.Client {
	var all []bench.Client
	for _, conn := range s.conns {
		all = append(all, etcdClient{kv: etcd.NewKVClient(conn)})
	}
	return all
}

// etcdClient implements only the method Write of bench.Client.
type etcdClient struct {
	bench.Client
	kv etcd.KVClient
}

// Write writes or deletes a single tuple. It uses Put or DeleteRange, because a transaction would make etcd
// look slower.
func (c etcdClient) Write(touch, remove []tuple.Tuple) func(context.Context) error {
	if len(touch)+len(remove) != 1 {
		return func(context.Context) error { return errors.New("a write to etcd must have exactly one tuple") }
	}
	if len(touch) == 1 {
		request := &etcd.PutRequest{Key: []byte(touch[0].String())}
		return func(ctx context.Context) error {
			_, err := c.kv.Put(ctx, request)
			return err
		}
	}
	request := &etcd.DeleteRangeRequest{Key: []byte(remove[0].String())}
	return func(ctx context.Context) error {
		_, err := c.kv.DeleteRange(ctx, request)
		return err
	}
}

// startEtcd starts an etcd cluster with n members, and returns a system that is connected to its leader. The
// members run until c.end is called.
func (c *comparison) startEtcd(ctx context.Context, n int) (_ *system, version string, err error) {
	clientAddrs := make([]string, n)
	peerAddrs := make([]string, n)
	members := make([]string, n)
	for i := range n {
		var clientErr, peerErr error
		clientAddrs[i], clientErr = bench.FreeAddress()
		peerAddrs[i], peerErr = bench.FreeAddress()
		if err := errors.Join(clientErr, peerErr); err != nil {
			return nil, "", err
		}
		members[i] = fmt.Sprintf("n%d=http://%s", i, peerAddrs[i])
	}

	s := &system{name: "etcd"}
	for i := range n {
		dir, err := c.tempDir()
		if err != nil {
			return nil, "", err
		}

		clientURL, peerURL := "http://"+clientAddrs[i], "http://"+peerAddrs[i]
		cmd := exec.Command(c.etcdBinary, "--name", fmt.Sprint("n", i), "--data-dir", dir, "--log-level", "error",
			"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
			"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL, "--initial-cluster", strings.Join(members, ","))
		// Clear the environment, so that the user's ETCD_ variables do not apply.
		cmd.Env = []string{}
		cmd.Stderr = os.Stderr
		if err := c.startProcess(cmd); err != nil {
			return nil, "", err
		}
		s.pids = append(s.pids, cmd.Process.Pid)
	}

	conns, err := c.dialLeader(ctx, clientAddrs, func(ctx context.Context, conn *grpc.ClientConn) (bool, error) {
		status, err := etcd.NewMaintenanceClient(conn).Status(ctx, &etcd.StatusRequest{}, grpc.WaitForReady(true))
		version = status.GetVersion()
		return status.GetLeader() == status.GetHeader().GetMemberId(), err
	})
	s.backend = &etcdServer{conns: conns}
	return s, version, err
}
