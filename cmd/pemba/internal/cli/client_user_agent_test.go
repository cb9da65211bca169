package cli

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestServers_SendTheUserAgent(t *testing.T) {
	proxy := faultproxy.Start(t, "unused:1").Record()
	proxy.ServePage(http.StatusForbidden, "")
	servers := harness.Must((&Env{Addrs: proxy.Addr(), Timeout: time.Minute}).Dial())
	defer servers.Close()
	_, _ = servers.ReadSchema(t.Context(), client.ReadSchemaRequest{})
	url, web, err := servers.HTTPClient(1)
	harness.NoError(t, err)
	harness.Must(web.Get(url)).Body.Close()
	if got := proxy.TakeRequests(); strings.Count(got, "gent: pemba/"+VersionText()) != 2 {
		t.Errorf("got the requests %q, want the CLI's User-Agent over both gRPC and HTTP", got)
	}
}
