package iamcmd

import (
	"strings"

	"github.com/spf13/cobra"
)

// shortExamples has the example of each command whose definition has none. Each line follows "pemba iam".
const shortExamples = `access-key delete ajs0123456789abcdefg
access-key get ajs0123456789abcdefg
access-key list --account ci
access-key update ajs0123456789abcdefg --description "nightly backups"
account delete acme/shop/production/ci
account get acme/shop/production/ci
account list acme/shop/production
account reactivate ci
account suspend ci --reason "its key has leaked"
account update ci --expires-at never
api-key delete aja0123456789abcdefg
api-key get aja0123456789abcdefg
api-key list --account ci
api-key scopes
api-key update aja0123456789abcdefg --expires-at 2030-01-31T00:00:00Z
authenticate - < token.txt
cloud create shop --organization acme
cloud delete acme/shop
cloud get acme/shop
cloud list --organization acme
cloud update acme/shop --description "the web shop"
federated-credential delete ajw0123456789abcdefg
federated-credential get ajw0123456789abcdefg
federated-credential list ci
federation add acme/staff ann@example.com ben@example.com
federation delete acme/staff
federation get acme/staff
federation list acme
federation reactivate acme/staff ann@example.com
federation remove acme/staff ann@example.com
federation suspend acme/staff ann@example.com
federation update acme/staff --create-users
federation users acme/staff
folder delete acme/shop/staging --now
folder get acme/shop/production
folder list acme/shop
folder update acme/shop/production --labels team=payments
group create developers --organization acme
group delete acme/developers
group get acme/developers
group list acme
group members acme/developers
group update acme/developers --name engineers
group-mapping delete acme/staff
group-mapping disable acme/staff
group-mapping enable acme/staff
group-mapping list acme/staff
key delete ajk0123456789abcdefg
key get ajk0123456789abcdefg
key list --account ci
kinds
logout
operation cancel aje0123456789abcdefg
operation get aje0123456789abcdefg
organization delete bpf0123456789abcdefg
organization get acme
organization list
organization update acme --title "Acme, Inc."
provider get --federation acme/staff
provider remove --federation acme/staff
provider set --federation acme/staff --issuer https://sso.example.com --client-id pemba
registrar list
resource get compute.instance/web-1
resource unregister compute.instance/web-1
role delete acme/deployer
role list --organization acme
role update acme/deployer --permissions compute.instances.update
rotate-signing-key
token revoke - < token.txt
user add ann@example.com --organization acme
user get ann@example.com
user list acme
user remove ann@example.com --organization acme
whoami
workload-federation delete acme/shop/production/github
workload-federation disable acme/shop/production/github
workload-federation enable acme/shop/production/github
workload-federation get acme/shop/production/github
workload-federation list acme/shop/production
workload-federation update acme/shop/production/github --audiences pemba`

// addShortExamples gives the commands below "pemba iam" their lines of shortExamples.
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
