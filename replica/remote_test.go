package replica

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// A server without a leader cannot know about revocations, but keeps serving reads for its own MaxStaleness.
// The replica's shorter limit must still apply.
func TestReplica_BoundsTheStalenessOfRemoteResults(t *testing.T) {
	t.Parallel()
	w := newWorldWith(t, server.Config{MaxStaleness: time.Hour, Cluster: server.ClusterConfig{RaftAddr: "127.0.0.1:0"}}, "")
	token := w.touch("invoice:i#payer@user:ann")

	other, err := server.Open(t.Context(), server.Config{
		DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler), NodeID: "n2",
		Cluster: server.ClusterConfig{RaftAddr: "127.0.0.1:0", Join: []string{w.server.Addr()}},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	harness.Eventually(t, "two voters", func() bool {
		s, _ := pb.NewClusterServiceClient(w.Conn()).GetStatus(within(t), &pb.GetStatusRequest{})
		return len(s.GetMembers()) == 2 && s.GetMembers()[0].GetVoter() && s.GetMembers()[1].GetVoter()
	})

	recent := w.open(Config{Permissions: []string{"document#view"}})
	stale, err := Open(t.Context(), w.Client, Config{MaxStaleness: time.Nanosecond})
	if err != nil {
		t.Fatal(err)
	}
	defer stale.Close()

	if err := other.Close(); err != nil {
		t.Fatal(err)
	}

	q := checkOf(t, "invoice:i#pay@user:ann", client.Any())
	for name, query := range map[string]func(context.Context, *Replica, client.Consistency) error{
		"check": func(ctx context.Context, r *Replica, at client.Consistency) error {
			_, err := r.Decide(ctx, client.Check{Object: q.Object, Permission: "pay", Subject: q.Subject, Consistency: at})
			return err
		},
		"batch": func(ctx context.Context, r *Replica, at client.Consistency) error {
			_, err := r.BatchCheck(ctx, []client.Check{{Object: q.Object, Permission: "pay", Subject: q.Subject, Consistency: at}})
			return err
		},
		"objects": func(ctx context.Context, r *Replica, at client.Consistency) error {
			return firstError(r.ListObjects(ctx, client.ObjectQuery{Type: "invoice", Permission: "pay", Subject: q.Subject, Consistency: at}))
		},
		"subjects": func(ctx context.Context, r *Replica, at client.Consistency) error {
			return firstError(r.ListSubjects(ctx, client.SubjectQuery{Object: q.Object, Permission: "pay", SubjectType: "user", Consistency: at}))
		},
	} {
		for _, at := range []client.Consistency{{}, client.Any(), client.AtLeast(token)} {
			if err := query(within(t), recent, at); err != nil {
				t.Errorf("%s at %v, with a recent copy: %v", name, at, err)
			}

			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			if err := query(ctx, stale, at); err == nil {
				t.Errorf("%s at %v: an answer from data that is too old", name, at)
			}
			cancel()
		}

		if err := query(within(t), stale, client.Exactly(token)); err != nil {
			t.Errorf("%s at its own revision: %v", name, err)
		}
	}

	// A server that is behind the replica must not serve the request.
	if at, _ := recent.remoteConsistency(within(t), "default", client.Any(), nil); at.Token() == "" {
		t.Errorf("with a recent copy, the cluster is asked at %v", at)
	}
}

func TestReplica_ReportsALostWriteOfItsClient(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "document:a#viewer@user:eve")
	other := newWorld(t)
	// Writes go to another cluster, so that this cluster lacks them.
	divert := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		if method == pb.TupleService_Write_FullMethodName {
			return other.Conn().Invoke(ctx, method, in, out)
		}
		return invoke(ctx, method, in, out, conn, options...)
	}
	config := client.Config{Addrs: []string{w.server.Addr()}, ReadYourWrites: true, DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(divert)}}
	writer := &world{t: t, Client: w.dial(config)}
	r := writer.open(Config{})
	revocation := harness.Tuple(t, "document:a#viewer@user:eve")
	harness.Must(writer.Write(within(t), client.WriteRequest{Delete: []tuple.Tuple{revocation}}))
	query := checkOf(t, "document:a#view@user:eve", client.Consistency{})
	var lost *client.Error
	if result, err := r.Decide(within(t), query); !errors.As(err, &lost) || lost.Reason != client.ReasonClusterMismatch {
		t.Errorf("got %v and %v, want the reason CLUSTER_MISMATCH", result.Decision, err)
	}
	if _, err := r.Decide(within(t), query); err != nil {
		t.Errorf("got %v for the next check, want an answer", err)
	}
}
