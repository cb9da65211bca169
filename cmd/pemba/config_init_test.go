//go:build unix && external

package main

import (
	"fmt"
	"strings"
	"testing"
)

// The script runs the commands that "config init" prints. Then curl, Python and Node.js send checks to
// each node, by address and by name, before and after the certificates are renewed.
func TestConfigInit_ClusterServesOtherPrograms(t *testing.T) {
	commands := []docCommand{{command: `pemba config init --hosts 127.0.0.1:50051,127.0.0.1:50061,127.0.0.1:50071 --out cluster | sed -n 's/^  //p' >printed
{ . ./printed; pemba import examples/docs.yaml; } >nodes.log 2>&1
export KEY=$(cat cluster/admin.key) BODY='{"object": {"type": "document", "id": "welcome"}, "permission": "view",
  "subject": {"type": "user", "id": "ben"}, "consistency": {"latest": {}}}'
ask() {
  export URL=https://$1/pemba.v1.PermissionService/Check
  curl --cacert cluster/ca.crt -H "Authorization: Bearer $KEY" -d "$BODY" $URL
  curl --cacert cluster/ca.crt -d "$BODY" $URL
  python3 -c '
import os, ssl, urllib.request as u
tls, env = ssl.create_default_context(cafile="cluster/ca.crt"), os.environ
tls.verify_flags |= ssl.VERIFY_X509_STRICT  # the default since Python 3.13
print(u.urlopen(u.Request(env["URL"], env["BODY"].encode(), {"Authorization": "Bearer " + env["KEY"]}), context=tls).read().decode())'
  NODE_EXTRA_CA_CERTS=cluster/ca.crt node -e '
const env = process.env;
fetch(env.URL, { method: "POST", body: env.BODY, headers: { Authorization: "Bearer " + env.KEY } }).then((r) => r.text()).then(console.log)'
}`}}
	for _, addr := range []string{"127.0.0.1:50051", "127.0.0.1:50061", "$(echo 127.0.0.1:50071 | sed s/127.0.0.1/localhost/)"} {
		commands = append(commands, docCommand{command: "ask " + addr})
	}
	commands = append(commands, docCommand{command: fmt.Sprintf(`pemba config update --dir cluster --renew
serial=$(openssl x509 -noout -serial <cluster/n1/node.crt)
until openssl s_client -connect %s </dev/null 2>/dev/null | openssl x509 -noout -serial | grep -q $serial; do sleep 0.1; done
ask %[1]s`, "127.0.0.1:50051")})
	for i, got := range runAll(t, commands, "")[1:] {
		if strings.Count(got, "DECISION_ALLOWED") != 3 || strings.Count(got, `"unauthenticated"`) != 1 {
			t.Errorf("%s:\n%s", commands[i+1].command, got)
		}
	}
}
