package iamcmd

import (
	"strings"

	"github.com/spf13/cobra"
)

// shortExamples holds help examples, one per line, for the commands that do not define their own. Each line
// omits the prefix "pemba iam".
const shortExamples = `service-account delete acme/shop/production/ci
service-account list acme/shop/production
service-account reactivate ci
service-account suspend ci --reason "its key has leaked"
service-account update ci --expires-at never
admin organization delete bpf0123456789abcdefg
admin registrar list
admin rotate-signing-key
cloud create shop --organization acme
cloud delete acme/shop
cloud list acme
cloud update acme/shop --description "the web shop"
federated-credential delete ajw0123456789abcdefg
federated-credential list ci
federation delete acme/staff
federation list acme
folder delete acme/shop/staging --now
folder list acme/shop
folder update acme/shop/production --labels team=payments
group create developers --organization acme
group delete acme/developers
group list acme
group members acme/developers
group update acme/developers --name engineers
group-mapping list acme/staff
key delete ajk0123456789abcdefg
key list ci
logout
operation cancel aje0123456789abcdefg
organization list
organization update acme --title "Acme, Inc."
resource unregister compute.instance/web-1
role delete acme/deployer
role list acme
role update acme/deployer --permissions compute.instances.update
token revoke - < token.txt
user reactivate acme/staff/ben@example.com
user remove ann@example.com --organization acme
user suspend acme/staff/ben@example.com
workload-federation delete acme/shop/production/github
workload-federation list acme/shop/production
workload-federation update acme/shop/production/github --disabled`

// addShortExamples copies the examples in shortExamples to the matching subcommands of cmd.
func addShortExamples(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		addShortExamples(sub)
	}
	path := strings.TrimPrefix(cmd.CommandPath(), "iam ")
	for line := range strings.SplitSeq(shortExamples, "\n") {
		if !cmd.HasSubCommands() && strings.HasPrefix(line+" ", path+" ") {
			cmd.Example = "  pemba iam " + line
		}
	}
}
