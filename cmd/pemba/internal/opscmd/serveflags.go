package opscmd

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/server"
)

// defaultAdmin is where the admin listener is when no flag says so.
const defaultAdmin = "127.0.0.1:9464"

// masterKeyVariable holds a master key itself.
const masterKeyVariable = "PEMBA_IAM_MASTER_KEY"

// addAccessFlags adds the flags for TLS and authentication on the client port.
func addAccessFlags(cmd *cobra.Command, c *server.Config) {
	f := cmd.Flags()
	f.StringVar(&c.TLSCert, "tls-cert", "", "`FILE` with the TLS certificate chain, the server's certificate first; reloaded when it changes")
	f.StringVar(&c.TLSKey, "tls-key", "", "`FILE` with the certificate's private key")
	f.StringVar(&c.TLSClientCA, "tls-client-ca", "", "require client certificates from an authority in this `FILE`")
	f.StringVar(&c.KeysFile, "keys-file", "", "require a key in this `FILE`, which \"pemba key new\" writes; reloaded when it changes")
	f.StringVar(&c.OIDC.Issuer, "oidc-issuer", "", "accept ID tokens of the OpenID Connect issuer at this `URL` in place of keys; lines \"oidc:CLAIM=VALUE may=...\" of --keys-file say what they allow")
	f.StringVar(&c.OIDC.Audience, "oidc-audience", "", "with --oidc-issuer: `AUDIENCE` that ID tokens must be for")
	f.StringSliceVar(&c.OIDC.Clients, "oidc-clients", nil, "with --oidc-issuer: also accept ID tokens that were issued to these `CLIENTS` (claim azp or client_id), besides the one named like the audience")
	f.StringSliceVar(&c.AllowOrigins, "allow-origin", nil, "accept requests from browsers for web applications at these `URLS`, such as https://app.example.com")
	f.BoolVar(&c.Insecure, "insecure", false, "allow plaintext on a non-loopback address")
	f.BoolVar(&c.Open, "open", false, "allow clients without a key or certificate on a non-loopback address")
	cli.FromEnv(cmd, "tls-cert", "tls-key", "tls-client-ca", "keys-file", "oidc-issuer", "oidc-audience", "oidc-clients", "allow-origin", "insecure", "open")
}

// addTelemetryFlags adds the flags for metrics, probes and traces.
func addTelemetryFlags(cmd *cobra.Command, c *server.TelemetryConfig) {
	f := cmd.Flags()
	f.StringVar(&c.AdminAddr, "admin-addr", defaultAdmin, "admin address, `HOST:PORT`, for /metrics, /healthz, /readyz and, only from this machine, /debug/pprof/ over plain HTTP; \"off\" disables it")
	f.StringVar(&c.OTLPEndpoint, "otlp-endpoint", "", "send OpenTelemetry traces to this OTLP/gRPC endpoint, `http://HOST:PORT` or https")
	f.Float64Var(&c.TraceRatio, "trace-ratio", 0.001, "with --otlp-endpoint: share of requests to trace, in addition to those that callers trace")
	cli.FromEnv(cmd, "admin-addr", "otlp-endpoint", "trace-ratio")
}

// addClusterFlags adds the flags of a member of a cluster.
func addClusterFlags(cmd *cobra.Command, c *server.ClusterConfig) {
	f := cmd.Flags()
	f.StringVar(&c.RaftAddr, "raft-addr", "", "address of the node port, `HOST:PORT`; without it, the node cannot form a cluster")
	f.StringVar(&c.AdvertiseAddr, "advertise-addr", "", "address of the node port as other nodes see it, `HOST:PORT`; prefer a name that does not change")
	f.StringSliceVar(&c.Join, "join", nil, "client addresses of the cluster to join, `HOST:PORT,...`; names are resolved again at each attempt")
	f.StringVar(&c.JoinCA, "join-ca", "", "`FILE` with the authorities to trust at the --join addresses (default: those of the system and of --node-tls-ca)")
	f.IntVar(&c.BootstrapExpect, "bootstrap-expect", 0, "number of new nodes that form a cluster, once all --join addresses answer and none belongs to a cluster; remove this flag when the cluster exists")
	f.BoolVar(&c.Nonvoter, "nonvoter", false, "with --join: join as a read replica without a vote")
	f.DurationVar(&c.ElectionTimeout, "election-timeout", time.Second, "with --raft-addr: replace a leader that is silent for this long; increase it on all nodes for slow networks or disks")
	f.StringVar(&c.TLSCert, "node-tls-cert", "", "`FILE` with the certificate for TLS between nodes; reloaded when it changes")
	f.StringVar(&c.TLSKey, "node-tls-key", "", "`FILE` with the private key of --node-tls-cert")
	f.StringVar(&c.TLSCA, "node-tls-ca", "", "`FILE` with the authorities that sign the nodes' certificates")
	f.StringSliceVar(&c.Names, "node-names", nil, "`NAMES` in certificates to accept from other nodes")
	f.BoolVar(&c.Insecure, "insecure-nodes", false, "with --raft-addr: allow plaintext between nodes; anybody who can reach --raft-addr can then read and write everything")
	cli.FromEnv(cmd, "raft-addr", "advertise-addr", "join", "join-ca", "bootstrap-expect", "nonvoter", "election-timeout", "node-tls-cert", "node-tls-key", "node-tls-ca", "node-names", "insecure-nodes")
}

// addBackupFlags adds the flags of scheduled backups.
func addBackupFlags(cmd *cobra.Command, c *server.BackupConfig) {
	f := cmd.Flags()
	f.StringVar(&c.To, "backup-to", "", "back up the cluster regularly to this directory or bucket, `DIR|s3://BUCKET/PREFIX`; one of the nodes with this flag does it")
	f.DurationVar(&c.Every, "backup-every", 24*time.Hour, "with --backup-to: time between two backups, counted from midnight UTC")
	f.IntVar(&c.Keep, "backup-keep", 7, "with --backup-to: `NUMBER` of this cluster's archives to keep; 0 = all")
	f.StringSliceVar(&c.EncryptTo, "backup-encrypt-to", nil, "with --backup-to: encrypt the archives for these age `RECIPIENTS`, age1...")
	f.BoolVar(&c.BootstrapEmpty, "bootstrap-empty", false, "let new nodes create an empty cluster although --backup-to holds archives of other clusters; remove this flag when the cluster exists")
	cli.FromEnv(cmd, "backup-to", "backup-every", "backup-keep", "backup-encrypt-to", "bootstrap-empty")
}

// addRestoreFlags adds the flags with which new nodes restore a backup.
func addRestoreFlags(cmd *cobra.Command, c *server.RestoreConfig) {
	f := cmd.Flags()
	f.StringVar(&c.From, "restore-from", "", "if the node has no data and no --join address belongs to a cluster, restore this archive or the newest one in this directory or bucket, `ARCHIVE|DIR|s3://BUCKET/PREFIX`")
	f.StringVar(&c.Node, "restore-node", "", "with --restore-from and --join: `ID` of the one node that restores; the others join it")
	f.StringVar(&c.Identity, "restore-identity", "", "with --restore-from: `FILE` with the age identity of an encrypted archive")
	cli.FromEnv(cmd, "restore-from", "restore-node", "restore-identity")
}

// addIAMFlags adds the flags of a node's IAM layer.
func addIAMFlags(cmd *cobra.Command, c *server.IAMConfig) {
	f := cmd.Flags()
	f.StringVar(&c.MasterKeyFile, "iam-master-key-file", "", "serve the IAM and encrypt its secrets with the master key in this `FILE`, the same on all nodes; \"pemba iam master-key\" creates one; $"+masterKeyVariable+" can contain the key itself")
	f.StringVar(&c.OldMasterKeyFile, "iam-old-master-key-file", "", "`FILE` with the previous master key; when the node starts, secrets are encrypted with the new one")
	f.StringVar(&c.LostMasterKey, "iam-lost-master-key", "", "`FINGERPRINT` of a master key that is lost or has leaked; when the node starts, all IAM tokens become invalid")
	f.StringSliceVar(&c.Audiences, "iam-audience", nil, "additional `AUDIENCES` to accept in assertions of service accounts, besides the vendor's")
	f.StringSliceVar(&c.AllowIssuers, "iam-allow-issuer", nil, "`HOSTS` of identity providers that may have a private address and use HTTP, such as one in the same network")
	f.BoolVar(&c.MetricsByKey, "iam-metrics-by-key", false, "label the metrics of credentials with service_account and key_id, for up to 1,000 keys")
	f.BoolVar(&c.Strict, "iam-strict", false, "require callers who grant a role or act as a service account to have all its permissions themselves; the same on all nodes")
	cli.FromEnv(cmd, "iam-master-key-file", "iam-old-master-key-file", "iam-lost-master-key", "iam-audience", "iam-allow-issuer", "iam-metrics-by-key", "iam-strict")
}
