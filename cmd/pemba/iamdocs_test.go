//go:build unix

package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const iamPageOfDocs = "../../docs/guides/iam.md"

func guard(iam iamv1.AccessServiceClient, permission string, where func(*http.Request) []*iamv1.Resource, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if !ok {
			http.Error(w, "send an IAM token", http.StatusUnauthorized)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		answer, err := iam.Authorize(ctx, &iamv1.AuthorizeRequest{
			Identity:     &iamv1.AuthorizeRequest_IamToken{IamToken: token},
			Permission:   permission,
			ResourcePath: where(r),
		})
		switch {
		case status.Code(err) == codes.Unauthenticated && !isAboutMe(err):
			http.Error(w, status.Convert(err).Message(), http.StatusUnauthorized)
		case err != nil:
			http.Error(w, "access cannot be decided now", http.StatusServiceUnavailable)
		case answer.GetDecision() != pb.Decision_DECISION_ALLOWED:
			http.Error(w, "you may not do this", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// isAboutMe reports whether the server does not know this service itself.
func isAboutMe(err error) bool {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && (info.Reason == "NO_KEY" || info.Reason == "WRONG_KEY") {
			return true
		}
	}
	return false
}

// TestIAMDocs_TheirCodeIsTested checks that the code on the page is the same as the code that is compiled
// and run, in this file or in the module that tests the SDK.
func TestIAMDocs_TheirCodeIsTested(t *testing.T) {
	var compiled strings.Builder
	for _, file := range []string{"iamdocs_test.go", "../../internal/api/iam/sdktest/example_test.go"} {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		compiled.Write(source)
	}
	code := blocks(t, iamPageOfDocs, "go")
	if len(code) != 2 {
		t.Errorf("%d blocks of Go, want 2", len(code))
	}
	for _, block := range code {
		if !strings.Contains(compiled.String(), block) {
			t.Errorf("this is nowhere compiled:\n%s", block)
		}
	}
}

func TestIAMDocs_FlagsAndVariablesExist(t *testing.T) {
	flags, usages := map[string]bool{"help": true}, ""
	eachFlag(newRoot(&cli.Env{IO: &cli.IO{}}), func(f *pflag.Flag) {
		flags[f.Name] = true
		usages += f.Usage + "\n"
	})
	for _, page := range []string{iamPageOfDocs, "../../docs/guides/iam-sign-in.md", "../../docs/reference/iam.md"} {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range flagWord.FindAllSubmatch(text, -1) {
			if name := string(m[1]); !flags[name] {
				t.Errorf("%s: there is no --%s", page, name)
			}
		}
		for _, name := range variableWord.FindAllString(string(text), -1) {
			if !strings.Contains(usages, "$"+name) {
				t.Errorf("%s: there is no %s", page, name)
			}
		}
	}
}

// The middleware from the page is tested against a server that requires keys.
func TestIAMDocs_MiddlewareGuards(t *testing.T) {
	s, dir := startIAM(t)
	owner := filepath.Join(dir, "owner.json")
	iamOutput(t, s, "init", "--key-file", owner, "--key", s.key)
	token := iamOutput(t, s, "token", "--iam-key-file", owner)
	cloud := strings.Fields(iamOutput(t, s, "cloud", "list", "--iam-key-file", owner))[4]
	for _, c := range []struct {
		name, key, header, kind string
		want                    int
	}{
		{"allowed", s.key, "Bearer " + token, "resource-manager.cloud", http.StatusOK},
		{"denied", s.key, "Bearer " + token, "compute.instance", http.StatusForbidden},
		{"no token", s.key, "", "resource-manager.cloud", http.StatusUnauthorized},
		{"bad token", s.key, "Bearer t1.x.y", "resource-manager.cloud", http.StatusUnauthorized},
		{"service without a key", "", "Bearer " + token, "resource-manager.cloud", http.StatusServiceUnavailable},
		{"service with a wrong key", "wrong", "Bearer " + token, "resource-manager.cloud", http.StatusServiceUnavailable},
	} {
		t.Run(c.name, func(t *testing.T) {
			where := func(*http.Request) []*iamv1.Resource { return []*iamv1.Resource{{Kind: c.kind, Id: cloud}} }
			done := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "done") })
			guarded := guard(accessClient(t, s.addr, c.key), "compute.instances.create", where, done)
			var w *httptest.ResponseRecorder
			for ctx := testContext(t); ctx.Err() == nil; {
				r := httptest.NewRequest(http.MethodPost, "/", nil)
				if c.header != "" {
					r.Header.Set("Authorization", c.header)
				}
				w = httptest.NewRecorder()
				// The middleware answers 503 if the server takes longer than a second. Try again in that case.
				guarded.ServeHTTP(w, r)
				if w.Code == c.want || w.Code != http.StatusServiceUnavailable {
					break
				}
			}
			if w.Code != c.want {
				t.Errorf("%d %s, want %d", w.Code, w.Body, c.want)
			}
		})
	}
}

// An iamServer is a server that serves the IAM and requires keys.
type iamServer struct {
	served
	key string
}

// startIAM starts an iamServer, and returns the directory that holds its files.
func startIAM(t *testing.T, flags ...string) (s iamServer, dir string) {
	t.Helper()
	dir = t.TempDir()
	master, keys := filepath.Join(dir, "master.key"), filepath.Join(dir, "keys.txt")
	_, text, _ := pemba("", "iam", "master-key")
	if err := os.WriteFile(master, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	_, key, _ := pemba("", "key", "create", "service", "--keys-file", keys)
	return iamServer{startServe(t, append(flags, "--iam-master-key-file", master, "--keys-file", keys)...), strings.TrimSpace(key)}, dir
}

// iamOutput runs "pemba iam" and returns its output. The command must succeed.
func iamOutput(t *testing.T, s iamServer, args ...string) string {
	t.Helper()
	status, out, stderr := pemba("", append(append([]string{"iam"}, args...), "--addr", s.addr)...)
	if status != 0 {
		t.Fatalf("pemba iam %s: %s", strings.Join(args, " "), stderr)
	}
	return strings.TrimSpace(out)
}

// accessClient returns a client that authenticates with a key of the server, unless key is empty.
func accessClient(t *testing.T, addr, key string) iamv1.AccessServiceClient {
	t.Helper()
	options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	if key != "" {
		options = append(options, grpc.WithPerRPCCredentials(cli.Bearer(key)))
	}
	conn, err := grpc.NewClient(addr, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return iamv1.NewAccessServiceClient(conn)
}
