package iamcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/system"
)

// A login is the content of the file that "pemba iam login" writes.
type login struct {
	// file is the name of the login file.
	file string

	// Servers lists the addresses to which the refresh token may be sent.
	Servers []string `json:"servers"`

	RefreshToken string `json:"refresh_token"`
}

// loginPath returns the name of the login file.
func (o *identityOptions) loginPath() (string, error) {
	if o.loginFile != "" {
		return o.loginFile, nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("no directory for the login file; set --iam-login-file or PEMBA_IAM_LOGIN_FILE: %w", err)
	}
	return filepath.Join(dir, "pemba", "login.json"), nil
}

// errNoLogin reports that there is no login file.
var errNoLogin = errors.New("you are not signed in; use \"pemba iam login\"")

// readLogin reads the login file. It fails if s includes a server that the login was not made for, because
// the refresh token must not be sent to such a server.
func (o *identityOptions) readLogin(s *cli.Servers) (*login, error) {
	file, err := o.loginPath()
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errNoLogin
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", file, system.RootCause(err))
	}
	l := &login{file: file}
	if err := json.Unmarshal(data, l); err != nil {
		return nil, fmt.Errorf("read %s: %w; use \"pemba iam login\" again", file, err)
	}
	for _, addr := range s.Addrs {
		if !slices.Contains(l.Servers, addr) {
			return nil, fmt.Errorf("you are signed in at %s, not at %s; use \"pemba iam login\" there", strings.Join(l.Servers, ","), addr)
		}
	}
	return l, nil
}

// write stores the login in a file that only its owner may read.
func (l *login) write() error {
	data, err := json.Marshal(l)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(l.file), 0o700); err != nil {
		return fmt.Errorf("write %s: %w", l.file, system.RootCause(err))
	}
	f, err := cli.NewAtomicFile(l.file)
	if err != nil {
		return err
	}
	defer f.Discard()
	if err := f.Chmod(0o600); err != nil {
		return f.WrapError(err)
	}
	if _, err := f.Write(append(data, '\n')); err != nil {
		return f.WrapError(err)
	}
	return f.Commit()
}

func (l *login) remove() error {
	if err := os.Remove(l.file); err != nil {
		return fmt.Errorf("remove %s: %w", l.file, system.RootCause(err))
	}
	return nil
}

// refreshLogin exchanges the refresh token of a login for an IAM token.
func refreshLogin(ctx context.Context, env *cli.Env, s *cli.Servers, l *login) (*iampb.CreateIamTokenResponse, error) {
	reply, err := requestToken(ctx, env, s, url.Values{"grant_type": {"refresh_token"}, "refresh_token": {l.RefreshToken}})
	if err != nil {
		return nil, err
	}
	expiry := time.Now().Add(time.Duration(reply.ExpiresIn) * time.Second)
	return &iampb.CreateIamTokenResponse{IamToken: reply.AccessToken, ExpiresAt: timestamppb.New(expiry)}, nil
}

// A tokenReply is a successful reply of /oauth/token.
type tokenReply struct {
	AccessToken  string `json:"access_token"`
	ExpiresIn    int64  `json:"expires_in"`
	RefreshToken string `json:"refresh_token"`
}

// A tokenError is an error reply of /oauth/token.
type tokenError struct {
	// addr is the server that rejected the request, and requestID is the request ID from its response.
	addr, requestID string

	Code        string `json:"error"`
	Description string `json:"error_description"`
}

func (e *tokenError) Error() string {
	if e.Code == "invalid_grant" {
		return e.Description + "; use \"pemba iam login\" again"
	}
	return fmt.Sprintf("%s rejected the login (request %s): %s", e.addr, e.requestID, e.Description)
}

// requestToken posts the form to /oauth/token. It tries each server at most once, and stops at the first
// success or permanent rejection.
func requestToken(ctx context.Context, env *cli.Env, s *cli.Servers, form url.Values) (*tokenReply, error) {
	loader, err := env.TLS.Load()
	if err != nil {
		return nil, err
	}
	scheme := "http"
	transport := &http.Transport{DisableKeepAlives: true}
	if loader != nil {
		scheme = "https"
		transport.TLSClientConfig = loader.Config()
	}
	web := &http.Client{
		Timeout:   s.Timeout,
		Transport: transport,
		// Do not follow redirects, which could leak the token to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	for range s.Addrs {
		var reply *tokenReply
		reply, err = postToken(ctx, web, scheme, client.InternalOf(s.Client).PreferredAddr(), form)
		var rejected *tokenError
		isFinal := errors.As(err, &rejected) && rejected.Code != "temporarily_unavailable"
		if err == nil || isFinal {
			return reply, err
		}
		client.InternalOf(s.Client).PreferNext()
	}
	return nil, err
}

// maxTokenReplyBytes limits the number of bytes that are read from an /oauth/token response.
const maxTokenReplyBytes = 1 << 20

// postToken posts the form to /oauth/token on one server. If the server rejects the request, the error is a
// *tokenError.
func postToken(ctx context.Context, web *http.Client, scheme, addr string, form url.Values) (*tokenReply, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, scheme+"://"+addr+"/oauth/token", strings.NewReader(form.Encode()))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("User-Agent", cli.UserAgent())
	response, err := web.Do(r)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", addr, system.RootCause(err))
	}
	defer response.Body.Close()
	data, err := io.ReadAll(io.LimitReader(response.Body, maxTokenReplyBytes))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	reply := &tokenReply{}
	if response.StatusCode == http.StatusOK && json.Unmarshal(data, reply) == nil && reply.AccessToken != "" {
		return reply, nil
	}
	rejection := &tokenError{addr: addr, requestID: response.Header.Get("X-Request-Id")}
	if json.Unmarshal(data, rejection) == nil && rejection.Code != "" {
		return nil, rejection
	}
	return nil, fmt.Errorf("%s does not serve /oauth/token (%s); start every node with --iam-master-key-file", addr, response.Status)
}
