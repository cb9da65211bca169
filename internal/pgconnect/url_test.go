package pgconnect

import (
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5"

	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestNew_RejectsMisplacedPasswordsWithoutQuotingThem(t *testing.T) {
	for _, url := range []string{
		"postgres://ann:12/secret@db/pemba",
		"postgres://ann:x@secret@db/pemba",
		"postgres://ann:12?secret=@db/pemba",
		"postgres://ann:12#secret@db/pemba",
		"postgres://ann:%secret@db/pemba",
		"postgres://ann:secret/pemba",
		"postgres://ann@db/pemba&password=secret",
		"postgres://ann:secret@db/pemba?sslmode=wrong",
		"jdbc:postgresql://db/pemba?password=secret",
		"ann:secret@db/pemba?sslmode=disable",
		"host=db password=a secret port=5432",
	} {
		if _, err := New(Config{URL: url}); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v for %s, want an error without the password", err, url)
		}
	}
	for _, url := range []string{"postgresql://ann:a%40b%2F=@db1:5432,db2:5433/pemba?sslmode=require", "postgres:///pemba?host=/run/postgresql"} {
		if _, err := New(Config{URL: url}); err != nil {
			t.Errorf("got %v for %s, want no error", err, url)
		}
	}
}

func TestNew_RejectsParametersWithoutEffect(t *testing.T) {
	ca := filepath.Join(t.TempDir(), "ca.pem")
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	harness.NoError(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	// An empty text means that the parameters are valid.
	for query, want := range map[string]string{
		"search_path=staging":                        "--database-schema",
		"SEARCH_PATH=staging":                        "--database-schema",
		"search_path=production,public":              "--database-schema",
		"currentSchema=staging":                      "--database-schema",
		"options=-c%20search_path%3Dstaging":         "--database-schema",
		"options=-csearch_path%3Dstaging":            "--database-schema",
		"options=--search-path%3Dstaging":            "--database-schema",
		"search_path=production&search_path=staging": "more than once",
		"pool_min_conns=2":                           "pool_min_conns",
		"pool_max_conns=2":                           "at least 3",
		"default_query_exec_mode=exec":               "default_query_exec_mode",
		"sslcrl=/etc/crl":                            "sslcrl",
		"secret=1":                                   "accepts only",
		"options=-c%20secret.x%3D1":                  "accepts only",
		"target_session_attrs=standby":               "needs the primary",
		"sslrootcert=" + ca:                          "not verified",
		"sslmode=disable&sslrootcert=" + ca:          "not verified",
		"sslmode=require&sslrootcert=" + ca:          "",
		"sslmode=verify-full&sslrootcert=" + ca:      "",
		"search_path=production&pool_max_conns=3":    "",
		"options=endpoint%3Dep-1&application_name=a": "",
		"target_session_attrs=read-write&role=pemba": "",
	} {
		_, err := New(Config{URL: "postgres://ann@db/pemba?" + query, Schema: "production", HasPool: true})
		if (err == nil) != (want == "") || (err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret"))) {
			t.Errorf("%s: got the error %v, want %q", query, err, want)
		}
	}
	if _, err := New(Config{URL: "postgres://ann@db/pemba?pool_max_conns=5"}); err == nil {
		t.Error("pool_max_conns is accepted without a pool")
	}
}

func TestOnlyServer_StillPrefersTLS(t *testing.T) {
	config := harness.Must(pgx.ParseConfig("postgres://a,b/pemba?sslmode=prefer"))
	var got []string
	for _, a := range attemptsOf(onlyServer(config, serversOf(config)[1])) {
		got = append(got, fmt.Sprint(a.Host, " ", a.TLSConfig != nil))
	}
	if want := []string{"b true", "b false"}; !slices.Equal(got, want) {
		t.Errorf("the hosts and their use of TLS are %q, want %q", got, want)
	}
}
