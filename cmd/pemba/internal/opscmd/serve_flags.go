package opscmd

import (
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/api/openfga"
	"github.com/pemba-authz/pemba/api/spicedb"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/server"
)

// defaultAdminAddr is the default of --admin-addr.
const defaultAdminAddr = "127.0.0.1:9464"

// masterKeyVariable names the environment variable that holds the master key, as an alternative to a key
// file.
const masterKeyVariable = "PEMBA_IAM_MASTER_KEY"

// followKeyVariable names the environment variable that holds an edge's API key, as an alternative to a key
// file.
const followKeyVariable = "PEMBA_FOLLOW_KEY"

// addFlagGroup defines a group of flags by calling the given function. The flags can also be set by
// environment variables, and the help lists them under the given title.
func addFlagGroup[T any](cmd *cobra.Command, title string, add func(*cobra.Command, T), options T) {
	existing := map[string]bool{}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { existing[f.Name] = true })
	add(cmd, options)
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !existing[f.Name] {
			names = append(names, f.Name)
		}
	})
	cli.FromEnv(cmd, names...)
	cli.GroupFlags(cmd, title, names...)
}

// addBasicFlags adds the flags for the node's identity, data directory, address, start and shutdown.
func addBasicFlags(cmd *cobra.Command, o *serveOptions) {
	f := cmd.Flags()
	f.StringVar(&o.DataDir, "data-dir", "./pemba-data", "`DIRECTORY` for the log and snapshots")
	f.StringVar(&o.Addr, "listen", "127.0.0.1:50051", "client address, `HOST:PORT`, for gRPC and HTTP; port 0 selects a free port")
	f.StringVar(&o.addrFile, "addr-file", "", "write the client address to this `FILE` when the node is ready")
	f.StringVar(&o.Load, "load", "", "write the schema and tuples in this `FILE` before the node is ready, if the default tenant has no schema yet")
	f.StringVar(&o.StoreID, "store-id", "",
		"create an OpenFGA store with this `ID`, a ULID, unless it exists; it gets the model or store file from --load, if any")
	f.BoolVar(&o.AllowExternalFiles, "allow-external-files", false, "let the file refer to files outside its directory")
	cli.OnlyWith(cmd, cli.Setting{Flag: "load"}, "allow-external-files")
	f.BoolVar(&o.Testing, "testing", false,
		"test mode for applications: use temporary data, and give each new bearer key its own tenant, seeded from --load if set")
	f.BoolVar(&o.exitOnEOF, "exit-on-eof", false, "stop when standard input closes, so that a killed test runner leaves no node behind")
	cli.OnlyWith(cmd, cli.Setting{Flag: "testing"}, "exit-on-eof")
	f.StringVar(&o.NodeID, "node-id", "n1", "node ID; it cannot change for a data directory; with a database or --follow, the default is HOST-PORT")
	f.DurationVar(&o.verifyInterval, "verify-interval", cluster.DefaultVerifyInterval,
		"how often to scan the node's files for corruption and compare its data with the voters'; use the same value on all nodes; 0 turns this off")
	f.DurationVar(&o.maxConnectionAge, "max-connection-age", time.Minute,
		"ask clients to reconnect after about this time, so that new nodes receive traffic; requests are not interrupted; 0 turns it off")
	f.DurationVar(&o.shutdownTimeout, "shutdown-timeout", 10*time.Second, "grace period for in-flight requests and a snapshot to finish when the node stops")
}

// addDatabaseFlags adds the flags of a node that keeps its tenants in PostgreSQL.
func addDatabaseFlags(cmd *cobra.Command, c *server.DatabaseConfig) {
	f := cmd.Flags()
	f.StringVar(&c.URL, "database", "", "keep the tenants in the PostgreSQL database at this `URL` instead of a data directory, and load them on demand")
	f.StringVar(&c.URLFile, "database-url-file", "", "read the --database URL from this `FILE`")
	f.StringVar(&c.Schema, "database-schema", "", schemaUsage)
	f.StringSliceVar(&c.PreloadTenants, "preload-tenants", nil,
		"load the tenants that match these `PATTERNS`, such as 'shop-*', from the database at the start, and evict them last")
}

// addEdgeFlags adds the flags of an edge, a read-only node that replicates tenants from a cluster.
func addEdgeFlags(cmd *cobra.Command, c *server.EdgeConfig) {
	f := cmd.Flags()
	f.StringSliceVar(&c.Follow, "follow", nil,
		"run as a diskless, read-only edge node; it copies tenants from the cluster at these client addresses, `HOST:PORT,...`")
	f.StringSliceVar(&c.Tenants, "follow-tenants", nil, "`NAMES` of the tenants or OpenFGA stores to copy")
	f.StringSliceVar(&c.Permissions, "follow-permissions", nil,
		"copy and serve only these `PERMISSIONS`, written TYPE#NAME, or TENANT:TYPE#NAME for one tenant (default: all)")
	f.StringVar(&c.KeyFile, "follow-key-file", "",
		"`FILE` with the edge's key, which needs the read and watch scopes; reloaded when it changes; $"+followKeyVariable+" can contain the key itself")
	f.BoolVar(&c.TLS, "follow-tls", false, "use TLS to connect to the cluster; --follow-tls-ca and --follow-tls-client-cert imply it")
	f.StringVar(&c.TLSCA, "follow-tls-ca", "", "`FILE` with the CAs that sign the cluster's certificates (default: the system CAs)")
	f.StringVar(&c.TLSClientCert, "follow-tls-client-cert", "", "`FILE` with a client certificate for the cluster; reloaded for each connection")
	f.StringVar(&c.TLSClientKey, "follow-tls-client-key", "", "`FILE` with the private key of --follow-tls-client-cert")
	f.BoolVar(&c.Insecure, "follow-insecure", false, "allow plaintext connections to a cluster on a non-loopback address")
	cli.OnlyWith(cmd, cli.Setting{Flag: "follow"}, "follow-tenants", "follow-permissions", "follow-key-file",
		"follow-tls", "follow-tls-ca", "follow-tls-client-cert", "follow-tls-client-key", "follow-insecure")
}

// addLimitFlags adds the flags that limit memory and work.
func addLimitFlags(cmd *cobra.Command, o *serveOptions) {
	f := cmd.Flags()
	f.Var((*cli.ByteSize)(&o.MemoryLimit), "memory-limit", "memory limit for the node; 0 = 90% of the container's or machine's memory")
	f.Var((*cli.ByteSize)(&o.DefaultTenantQuota), "default-tenant-quota",
		"maximum size of each tenant and organization that has no quota of its own; 0 = no limit")
	f.Var(&o.cacheSize, "cache-size", "memory for cached decisions, by default at most 1/32 of --memory-limit; 0 = no cache")
	f.Var(&o.schemaCacheSize, "schema-cache-size",
		"memory for compiled schemas; tenants with the same text share one; by default at most 1/64 of --memory-limit")
	f.Var(&o.maxDepth, "max-depth", "maximum `NUMBER` of steps from object to object in a check or list, 1 to 500; use the same value on all nodes")
	f.IntVar(&o.OpenFGAListLimit, "openfga-list-limit", openfga.DefaultListLimit, "maximum `NUMBER` of results from OpenFGA's ListObjects and ListUsers")
	f.IntVar(&o.OpenFGABatchLimit, "openfga-batch-limit", openfga.DefaultBatchLimit,
		"maximum `NUMBER` of items in OpenFGA's Write and BatchCheck and in AuthZEN's evaluations, up to 10,000")
	f.IntVar(&o.OpenFGAChangesLimit, "openfga-changes-limit", openfga.DefaultChangesLimit,
		"maximum `NUMBER` of changes per page of OpenFGA's ReadChanges, up to 10,000")
	f.IntVar(&o.SpiceDBContextLimit, "spicedb-context-limit", spicedb.DefaultContextLimit,
		"maximum `BYTES` in the caveat context of a request to SpiceDB's API, up to 1,048,576")
}

// addConsistencyFlags adds the flags that limit the staleness of reads.
func addConsistencyFlags(cmd *cobra.Command, o *serveOptions) {
	f := cmd.Flags()
	f.StringVar(&o.MinReplicaVersion, "min-replica-version", "",
		"oldest `VERSION` of pemba allowed in applications that replicate tenants to answer checks, such as v1.2.3 (default: any)")
	f.DurationVar(&o.HistoryRetention, "history-retention", cluster.DefaultHistoryRetention, "how long old revisions stay readable")
	f.DurationVar(&o.MaxStaleness, "max-staleness", authz.DefaultMaxStaleness,
		"how long a node that has lost the leader keeps serving requests with consistency any or at least, at most 24h; "+
			"such answers miss recent writes, including revocations; on an edge, how stale its copies may be")
	f.StringVar(&o.OpenFGAConsistency, "openfga-consistency", "latest",
		"consistency `MODE` for OpenFGA and AuthZEN requests that specify none: latest, any, or latest-or-any, which is any only while the node has no leader")
	f.StringVar(&o.ForeignTokenPolicy, "foreign-token-policy", "error",
		"`MODE` for at-least requests whose token is from a write lost in a restore, or from another cluster: "+
			"error, or latest to answer from the newest data")
}

// addLogFlags adds the flags for the log, the decision log and the audit trail.
func addLogFlags(cmd *cobra.Command, o *serveOptions) {
	f := cmd.Flags()
	f.DurationVar(&o.AuditRetention, "audit-retention", 90*24*time.Hour, "how long to keep audit records")
	f.Var(&o.auditMaxSize, "audit-max-size", "maximum size of the audit trail on disk; the oldest records are deleted first")
	f.StringVar(&o.DecisionLog.File, "decision-log", "", "write one line of JSON for each check and list to this `FILE`; - is standard output")
	f.Var(&o.decisionLogMaxSize, "decision-log-max-size", "maximum combined size of FILE and the rotated FILE.1")
	f.StringVar(&o.DecisionLog.Sample, "decision-log-sample", "",
		"`SHARES` of lines to record, such as allowed=0.01,denied=1; also conditional, error and list (default: all)")
	f.BoolVar(&o.DecisionLog.Context, "decision-log-context", false, "also record context and contextual tuples, which may be secret")
	cli.OnlyWith(cmd, cli.Setting{Flag: "decision-log"}, "decision-log-max-size", "decision-log-sample", "decision-log-context")
	f.Var(&o.logLevel, "log-level", "minimum `LEVEL` to log: debug, info, warn or error")
	f.DurationVar(&o.SlowRequestThreshold, "slow-request-threshold", 0, "log requests that take at least this long, for example 100ms; at most 10 in 10 seconds")
	f.Var(&o.logFormat, "log-format", "log `FORMAT`: text or json")
}

// addAccessFlags adds the flags for TLS and authentication on the client port.
func addAccessFlags(cmd *cobra.Command, c *server.Config) {
	f := cmd.Flags()
	f.StringVar(&c.TLSCert, "tls-cert", "", "`FILE` with the TLS certificate chain, the server's certificate first; reloaded when it changes")
	f.StringVar(&c.TLSKey, "tls-key", "", "`FILE` with the certificate's private key")
	f.StringVar(&c.TLSClientCA, "tls-client-ca", "", "require client certificates signed by a CA in this `FILE`")
	f.StringVar(&c.KeysFile, "keys-file", "", "require a key in this `FILE`, which \"pemba key create\" writes; reloaded when it changes")
	f.StringVar(&c.OIDC.Issuer, "oidc-issuer", "",
		"accept ID tokens from the OpenID Connect issuer at this `URL` in place of keys; lines \"oidc:CLAIM=VALUE scopes=...\" in --keys-file define what they allow")
	f.StringVar(&c.OIDC.Audience, "oidc-audience", "", "`AUDIENCE` that ID tokens must have; also the console's client ID")
	f.StringVar(&c.OIDC.ClientSecretFile, "oidc-client-secret-file", "", "`FILE` with the console's client secret, if it has one")
	f.StringVar(&c.OIDC.NameClaim, "oidc-name-claim", "", "`CLAIM` that names a caller in the audit trail, such as email (default: sub)")
	f.StringSliceVar(&c.OIDC.ClientIDs, "oidc-client-ids", nil,
		"also accept ID tokens that were issued to these `CLIENTS` (claim azp, client_id, cid or appid), in addition to the one that matches the audience")
	f.StringVar(&c.OIDC.JWKSURL, "oidc-jwks-url", "", "fetch the issuer's keys from this `URL` instead of using discovery, which console sign-in still needs")
	f.BoolVar(&c.OIDC.AllowPlaintext, "oidc-allow-plaintext", false,
		"allow plain HTTP to a non-loopback issuer or key URL, although whoever can tamper with it can forge tokens")
	f.BoolVar(&c.OIDC.AllowMissingAudience, "oidc-allow-missing-audience", false,
		"accept a token without an audience if it was issued to the client in --oidc-audience or to one in --oidc-client-ids")
	cli.OnlyWith(cmd, cli.Setting{Flag: "oidc-issuer"}, "oidc-audience", "oidc-client-secret-file", "oidc-name-claim", "oidc-client-ids",
		"oidc-jwks-url", "oidc-allow-plaintext", "oidc-allow-missing-audience")
	f.StringVar(&c.PublicURL, "public-url", "", "`URL` that clients use to reach the cluster, such as https://pemba.example.com for a proxy; "+
		"a non-loopback host requires authentication or --allow-unauthenticated")
	f.StringSliceVar(&c.TrustedProxies, "trusted-proxies", nil,
		"`ADDRESSES` or networks, such as 10.0.1.0/24, of proxies whose X-Forwarded-For header is trusted for limits and the audit trail")
	f.StringSliceVar(&c.CORSAllowedOrigins, "cors-allowed-origins", nil,
		"accept cross-origin (CORS) requests from web applications at these `URLS`, such as https://app.example.com")
	f.BoolVar(&c.AllowPlaintext, "allow-plaintext", false, "allow plaintext on a non-loopback address")
	f.BoolVar(&c.AllowUnauthenticated, "allow-unauthenticated", false, "allow clients without a key or certificate on a non-loopback address or behind a proxy")
}

// addTelemetryFlags adds the flags for metrics, probes and traces.
func addTelemetryFlags(cmd *cobra.Command, c *server.TelemetryConfig) {
	f := cmd.Flags()
	f.StringVar(&c.AdminAddr, "admin-addr", defaultAdminAddr,
		"admin address, `HOST:PORT`, for /metrics, /healthz, /readyz and, only from this machine, /debug/pprof/ over plain HTTP; \"off\" disables it")
}

// addClusterFlags adds the flags of a member of a cluster.
func addClusterFlags(cmd *cobra.Command, c *server.ClusterConfig) {
	f := cmd.Flags()
	f.StringVar(&c.RaftAddr, "raft-addr", "", "address of the node port, `HOST:PORT`; without it, the node cannot form a cluster")
	f.StringVar(&c.AdvertiseAddr, "advertise-addr", "", "address of the node port as other nodes see it, `HOST:PORT`; prefer a name that does not change")
	f.StringSliceVar(&c.Join, "join", nil, "client addresses of the cluster to join, `HOST:PORT,...`; names are resolved again on each attempt")
	f.StringVar(&c.JoinTLSCA, "join-tls-ca", "", "`FILE` with the CAs to trust at the --join addresses (default: the system CAs and --node-tls-ca)")
	f.IntVar(&c.BootstrapExpect, "bootstrap-expect", 0,
		"number of new nodes that form a cluster, once all --join addresses respond and none belongs to a cluster; remove this flag once the cluster exists")
	f.DurationVar(&c.ElectionTimeout, "election-timeout", time.Second,
		"replace a leader that is unresponsive for this long; increase it on all nodes for slow networks or disks")
	f.DurationVar(&c.DeadVoterTimeout, "dead-voter-timeout", 0,
		"permanently remove a voter that is unresponsive for this long, if three voters remain; use the same value on all voters (default: never)")
	f.BoolVar(&c.Nonvoter, "nonvoter", false, "join as a nonvoter, which serves reads but does not vote")
	cli.OnlyWith(cmd, cli.Setting{Flag: "join"}, "nonvoter")
	f.StringVar(&c.TLSCert, "node-tls-cert", "", "`FILE` with the certificate for TLS between nodes; reloaded when it changes")
	f.StringVar(&c.TLSKey, "node-tls-key", "", "`FILE` with the private key of --node-tls-cert")
	f.StringVar(&c.TLSCA, "node-tls-ca", "", "`FILE` with the CAs that sign the nodes' certificates")
	f.StringSliceVar(&c.TLSNames, "node-tls-names", nil, "`NAMES` in certificates to accept from other nodes")
	f.BoolVar(&c.AllowPlaintext, "allow-node-plaintext", false,
		"allow plaintext between nodes; anyone who can reach --raft-addr can then read and write everything")
	cli.OnlyWith(cmd, cli.Setting{Flag: "raft-addr"}, "election-timeout", "dead-voter-timeout", "allow-node-plaintext")
}

// addBackupFlags adds the flags of scheduled backups.
func addBackupFlags(cmd *cobra.Command, c *server.BackupConfig) {
	f := cmd.Flags()
	f.StringVar(&c.To, "backup-to", "",
		"back up the cluster on a schedule to this directory or bucket, `DIR|s3://BUCKET/PREFIX`; one of the nodes with this flag runs each backup")
	f.DurationVar(&c.Interval, "backup-interval", 24*time.Hour, "interval between backups, counted from midnight UTC")
	f.IntVar(&c.RetentionCount, "backup-retention-count", 7, "`NUMBER` of this cluster's archives to keep; 0 = all")
	f.StringSliceVar(&c.EncryptTo, "backup-encrypt-to", nil, "encrypt the archives for these age `RECIPIENTS`, age1...")
	cli.OnlyWith(cmd, cli.Setting{Flag: "backup-to"}, "backup-interval", "backup-retention-count", "backup-encrypt-to")
	f.BoolVar(&c.BootstrapEmpty, "bootstrap-empty", false,
		"let new nodes create an empty cluster even if --backup-to holds archives of other clusters; remove this flag once the cluster exists")
}

// addRestoreFlags adds the flags for restoring a backup when a new node starts.
func addRestoreFlags(cmd *cobra.Command, c *server.RestoreConfig) {
	f := cmd.Flags()
	f.StringVar(&c.From, "restore-from", "",
		"if the node has no data and no --join address belongs to a cluster, restore this "+
			"archive or the newest one in this directory or bucket, `ARCHIVE|DIR|s3://BUCKET/PREFIX`")
	f.StringVar(&c.NodeID, "restore-node-id", "", "with --restore-from and --join: `ID` of the one node that restores; the others join it")
	f.StringVar(&c.Identity, "restore-identity", "", "`FILE` with the age identity of an encrypted archive")
	cli.OnlyWith(cmd, cli.Setting{Flag: "restore-from"}, "restore-identity")
}

// addIAMFlags adds the flags of a node's IAM layer.
func addIAMFlags(cmd *cobra.Command, c *server.IAMConfig) {
	f := cmd.Flags()
	f.StringVar(&c.MasterKeyFile, "iam-master-key-file", "",
		"serve the IAM and encrypt its secrets with the master key in this `FILE`, the same on all nodes; "+
			"\"pemba iam master-key\" creates one; $"+masterKeyVariable+" can contain the key itself")
	f.StringVar(&c.OldMasterKeyFile, "iam-old-master-key-file", "",
		"`FILE` with the previous master key; when the node starts, secrets are encrypted with the new one")
	f.StringVar(&c.LostMasterKey, "iam-lost-master-key", "",
		"`FINGERPRINT` of a master key that is lost or has leaked; when the node starts, all IAM tokens become invalid")
	f.StringSliceVar(&c.Audiences, "iam-audiences", nil, "additional `AUDIENCES` to accept in service account assertions, besides Yandex Cloud's")
	f.StringSliceVar(&c.PrivateIssuers, "iam-private-issuers", nil,
		"`HOSTS` of identity providers that may have a private address and use HTTP, such as one in the same network; HOST:PORT, or HOST for all ports")
	f.BoolVar(&c.MetricsByKey, "iam-metrics-by-key", false, "label credential metrics with service_account_id and key_id, for up to 1,000 keys")
	f.BoolVar(&c.PreventEscalation, "iam-prevent-escalation", false,
		"require callers who grant a role or act as a service account to have all its permissions themselves; use the same value on all nodes")
}
