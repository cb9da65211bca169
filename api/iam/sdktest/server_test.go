package sdktest

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/yandex-cloud/go-sdk/v2"
	"github.com/yandex-cloud/go-sdk/v2/credentials"
	"github.com/yandex-cloud/go-sdk/v2/pkg/endpoints"
	"github.com/yandex-cloud/go-sdk/v2/pkg/options"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

func TestMain(m *testing.M) {
	dir := harness.Must(os.MkdirTemp("", "pemba-sdktest-*"))
	defer func() { _ = os.RemoveAll(dir) }()
	if err := trustCertificate(dir); err != nil {
		panic(err)
	}
	process.Main(m)
}

// cloud is a running pemba with its first organization.
type cloud struct {
	addr    string
	keyFile string

	OrganizationID   string `json:"organization_id"`
	CloudID          string `json:"cloud_id"`
	FolderID         string `json:"folder_id"`
	ServiceAccountID string `json:"service_account_id"`
}

// start runs a server until the test ends, and creates its first organization.
func start(t *testing.T, flags ...string) *cloud {
	t.Helper()
	dir := t.TempDir()
	c := &cloud{keyFile: filepath.Join(dir, "key.json")}
	master := harness.WriteFile(t, filepath.Join(dir, "master.key"), string(output(t, "iam", "master-key")))
	serve := append([]string{"serve", "--data-dir", filepath.Join(dir, "data"), "--iam-master-key-file", master}, flags...)
	c.addr = process.StartNode(t, process.Pemba(t, serve...)).AwaitReady()
	args := []string{"iam", "init", "--out", c.keyFile, "--json"}
	if slices.Contains(flags, "--tls-cert") {
		c.addr, args = strings.Replace(c.addr, "127.0.0.1", "localhost", 1), append(args, "--tls-ca", certFile)
	}
	harness.NoError(t, json.Unmarshal(output(t, append(args, "--addr", c.addr)...), c))
	return c
}

// output runs a command of pemba, and returns its standard output.
func output(t *testing.T, args ...string) []byte {
	t.Helper()
	return []byte(process.Run(t, process.Pemba(t, args...)))
}

// sdk returns a client of Yandex Cloud's SDK that authenticates with creds.
func (c *cloud) sdk(t *testing.T, creds credentials.Credentials) *ycsdk.SDK {
	t.Helper()
	sdk, err := ycsdk.Build(t.Context(),
		options.WithCredentials(creds),
		options.WithPlaintext(),
		options.WithEndpointsResolver(endpoints.NewSingleEndpointResolver(c.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))),
	)
	harness.NoError(t, err)
	t.Cleanup(func() { _ = sdk.Shutdown(context.Background()) })
	return sdk
}

// owner returns an SDK client that authenticates as the owner of the first organization.
func (c *cloud) owner(t *testing.T) *ycsdk.SDK {
	t.Helper()
	creds, err := credentials.ServiceAccountKeyFile(c.keyFile)
	harness.NoError(t, err)
	return c.sdk(t, creds)
}

func copyFile(to, from string) error {
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, data, 0o600)
}
