package iamclient_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"path/filepath"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/iamclient"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/server"
)

// A service authenticates the IAM token of its caller, and checks a permission on a folder.
func Example() {
	ctx := context.Background()
	demo := startDemo(ctx)
	defer demo.stop()

	c, err := iamclient.Dial(ctx, iamclient.Config{Client: client.Config{Addrs: demo.addrs}, KeyFile: demo.keyFile})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	// A real service takes the token from the request's Authorization header.
	caller, err := c.Authenticate(ctx, demo.ownerToken(ctx, c))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(caller.Authorize(ctx, "resource-manager.folders.get", iamclient.Folder(demo.folderID)))
	// Output: true <nil>
}

// A demo is a temporary node with an IAM, as "pemba serve" and "pemba iam init" would set it up.
type demo struct {
	addrs                      []string
	keyFile, folderID, ownerID string
	stop                       func()
}

func startDemo(ctx context.Context) demo {
	dir := must(os.MkdirTemp("", "pemba-*"))
	node := must(server.Open(ctx, server.Config{
		DataDir: filepath.Join(dir, "data"), Log: slog.New(slog.DiscardHandler), IAM: server.IAMConfig{MasterKey: credential.NewMasterKey().Text()},
	}))
	d := demo{addrs: []string{node.Addr()}, keyFile: filepath.Join(dir, "key.json")}
	d.stop = func() {
		node.Close()
		_ = os.RemoveAll(dir)
	}

	setup := must(client.Dial(client.Config{Addrs: d.addrs}))
	defer setup.Close()
	private, public, err := credential.GenerateKey(2048)
	if err != nil {
		log.Fatal(err)
	}
	created := must(pb.NewSetupServiceClient(setup.Conn()).Initialize(ctx, &pb.InitializeRequest{PublicKey: public}))
	d.folderID, d.ownerID = created.GetFolderId(), created.GetServiceAccountId()
	key := credential.KeyFile{ID: created.GetKeyId(), ServiceAccountID: d.ownerID, PrivateKey: private, KeyAlgorithm: "RSA_2048"}
	if err := os.WriteFile(d.keyFile, key.Marshal(), 0o600); err != nil {
		log.Fatal(err)
	}
	return d
}

func (d demo) ownerToken(ctx context.Context, c *iamclient.Client) string {
	request := &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: d.ownerID}
	return must(iamv1.NewIamTokenServiceClient(c.Conn()).CreateForServiceAccount(ctx, request)).GetIamToken()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
