package main

import . "github.com/pemba-authz/pemba/proto/apierr" //nolint:staticcheck // Each row names a reason.

// A limit is one row of docs/reference/limits.md.
type limit struct {
	what string
	// value is a text with placeholders for constants. {store.MaxUpdates} stands for a number or a
	// duration, {bytes store.MaxCommandBytes} for a size, and {percent cluster.fullMemory} for a
	// share. The part before the dot is the directory of the package.
	value string
	// setBy describes how to change the limit.
	setBy string
	// reason is the error reason for a request that exceeds the limit. It is empty if such a request does not
	// fail.
	reason Reason
}

// fixed marks a limit that cannot be changed.
const fixed = "fixed"

const limitsIntroduction = "# Limits\n\n" +
	"*`make docs` generates this page from the constants that [`tools/docs/limit_table.go`](../../tools/docs/limit_table.go) names. " +
	"Do not edit it.*\n" + `
A request that exceeds a limit fails with the [reason](errors.md) in the last column. Exceeding a limit never produces a "denied" decision.
Where a [flag](settings.md) sets a limit, the table shows its default.
`

var limitSections = []struct {
	title, text string
	limits      []limit
}{
	{"Tuples and tenants", "", []limit{
		{"object or subject ID", "{tuple.MaxIDLen} bytes", fixed, InvalidField},
		{"type or caveat name", "{bytes tuple.MaxTypeLen}", fixed, InvalidField},
		{"relation or permission name", "{bytes tuple.MaxNameLen}", fixed, InvalidField},
		{"caveat context stored in a tuple", "{bytes tuple.MaxContextLen}", fixed, InvalidField},
		{"nesting depth of a tuple's or request's context", "{tuple.maxContextDepth}", fixed, InvalidField},
		{"object IDs or subject IDs in a read filter", "{authz.maxSelectedIDs}", fixed, RequestTooLarge},
		{"relations that a read selects; types or filters of a watch or a reflection, in every API", "{authz.MaxFilters}", fixed, RequestTooLarge},
		{"shapes managed by a tenant's syncs", "{authz.maxSyncShapes}", fixed, RequestTooLarge},
		{"tenant name", "{bytes store.MaxTenantName}", fixed, InvalidField},
		{"tenant or organization size; log writes per hour are capped at twice this, and bans may exceed both limits by an eighth",
			"none by default", "`--default-tenant-quota`, `pemba tenant quota`, the quota `resource-manager.memory.size`", TenantQuotaExceeded},
		{"tuple versions per tenant, including deleted ones that are still in the history",
			"{store.maxVersions}, of which 1/{store.reservedShare} is reserved for writes that revoke access", fixed, CapacityExceeded},
		{"memory for all stored data; an owner may use 15/16 of what other owners leave free",
			"{percent cluster.fullMemory} of the memory limit", "`--memory-limit`", CapacityExceeded},
		{"how long old revisions stay readable", "{cluster.DefaultHistoryRetention}", "`--history-retention`", ConsistencyTokenExpired},
	}},
	{"Schemas", "", []limit{
		{"schema size", "{bytes api/native.maxSchemaBytes}", fixed, RequestTooLarge},
		{"memory to compile a schema", "1/{server.schemaMemoryDivisor} of the memory limit", "`--memory-limit`", RequestTooLarge},
		{"constraints per schema",
			"{graph/constraint.MaxInvariants} invariants, {graph/constraint.MaxSingle} single relations, {bytes graph/constraint.MaxBytes} in total", fixed,
			RequestTooLarge},
		{"acyclic relations", "{graph/constraint.MaxAcyclic}", fixed, RequestTooLarge},
		{"traversal of acyclic relations", "{store.MaxFollowed} tuples above a new tuple, and {store.freeFollowedObjects} objects for one write, " +
			"plus {store.followedPerTuple} for each new tuple, up to {store.MaxFollowedObjects}",
			fixed, ConstraintViolation},
		{"schema versions in a tenant's history", "{authz.schemaVersions}", fixed, ""},
		{"nested parentheses, or consecutive exclusions", "{schema.maxDepth}", fixed, InvalidSchema},
		{"nested partials", "{schema.maxPartialDepth}", fixed, InvalidSchema},
		{"relations, subject types and parts of expressions that partials add", "{schema.maxIncluded}", fixed, InvalidSchema},
		{"caveat expression",
			"{schema.maxCaveatLen} characters, {schema.maxBrackets} nested brackets, {schema.maxCaveatDepth} levels, {schema.maxCaveatNodes} nodes",
			fixed, InvalidSchema},
		{"all caveat expressions combined", "{bytes schema.maxCaveatText}, and a bound on the work to compile them", fixed, InvalidSchema},
	}},
	{"Checks and lists", "", []limit{
		{"checks in a batch", "{api/native.maxItems}", fixed, RequestTooLarge},
		{"contextual tuples per request, in every API", "{authz.MaxContextual}", fixed, RequestTooLarge},
		{"contextual relations per request", "{authz.maxContextualRelations}", fixed, RequestTooLarge},
		{"request context size", "{bytes api/native.maxContextBytes}", fixed, RequestTooLarge},
		{"depth (steps from object to object)", "{graph.DefaultDepth} by default, at most {graph.MaxDepth}", "`--max-depth`", QueryLimitExceeded},
		{"operators that are nested along a chain of tuples", "{graph.maxNested} permissions, with {graph.maxOperators} intersections and exclusions",
			fixed, QueryLimitExceeded},
		{"lookups and tuples that one check or list reads", "{graph.defaultReads}", fixed, QueryLimitExceeded},
		{"memory per query", "its owner's largest share of 1/{server.queryDivisor} of the memory", "`--memory-limit`", RequestTooLarge},
		{"one caveat evaluation", "a cost of {schema.maxCaveatCost}, which counts operations and the elements and tens of bytes that they process",
			fixed, CaveatError},
		{"caveat evaluation time", "{graph.maxCaveatTime} in a check, {graph.defaultListCaveatTime} in a list", fixed, QueryLimitExceeded},
		{"nodes in an expand tree", "{authz.MaxExpandNodes}; the native API's default is {graph.defaultNodes}",
			"the field `max_nodes`", QueryLimitExceeded},
		{"subjects in a review by subject (incomplete beyond this)", "{authz.defaultReviewSubjects}, on request up to {authz.maxReviewSubjects}", fixed, ""},
		{"review size and duration (incomplete beyond this)", "{authz.maxReviewRows} rows and {authz.maxReviewTime}", fixed, ""},
		{"search for the permissions that lose their last holder (incomplete beyond this)", "{authz.maxOrphanTime}", fixed, ""},
		{"values in a row filter", "{authz.defaultFilterValues}", "the request's `max_values`", RowFilterTooLarge},
		{"the `max_values` of a row filter", "{authz.maxFilterValues}", fixed, InvalidField},
		{"columns in a row filter", "{authz.maxFilterColumns}", fixed, RequestTooLarge},
		{"checks in a SpiceDB bulk request or a schema comparison", "{authz.MaxBulkChecks}", fixed, RequestTooLarge},
		{"how long a node without a leader serves reads", "{authz.DefaultMaxStaleness}", "`--max-staleness`", NodeStale},
	}},
	{"Writes and watches", "", []limit{
		{"updates per write or tuples per import batch, including in the SpiceDB API", "{store.MaxUpdates}", fixed, RequestTooLarge},
		{"encoded write size", "{bytes store.MaxCommandBytes}", fixed, RequestTooLarge},
		{"preconditions per write", "{api/native.maxPreconditions}", fixed, RequestTooLarge},
		{"facts that justify the checks of a write, about three for each excluded group; they also count toward its size", "{store.MaxFacts}", fixed,
			RequestTooLarge},
		{"tuples that a write replaces", "{store.MaxReplaced}", fixed, LimitExceeded},
		{"write metadata, in every API", "{bytes authz.MaxMetadataBytes}", fixed, RequestTooLarge},
		{"the reason for a change", "{bytes api/guard.maxReasonBytes}", fixed, RequestTooLarge},
		{"how long a write can be retried with its request ID", "{store.RequestWindow}", fixed, RequestIDExpired},
		{"request IDs stored per tenant; the oldest are evicted first",
			"{store.maxRequests}, or at least {store.minRequests} while the tenant is full", fixed, RequestIDExpired},
		{"updates in a write preview", "{api/native.maxPreviewUpdates}", fixed, RequestTooLarge},
		{"unfinished imports per tenant", "{authz.maxImports}", fixed, LimitExceeded},
	}},
	{"Requests and connections",
		"These limits apply to each node. A node with little memory has lower size limits for messages and JSON responses.\n\n" +
			"The headers of a request, including its URL, are limited to {bytes api/guard.maxHeaderBytes}. `--oidc-issuer` adds space for an ID token, " +
			"but not for the URL. Above the limit, an HTTP request fails with status 414 or 431. A gRPC call fails too, and the node may close its " +
			"connection, so a proxy should enforce the same limit.\n\n" +
			"A gRPC connection can have {api/guard.maxConnStreams} concurrent calls, and clients queue the rest. The node closes an anonymous connection " +
			"and logs a warning if more than 16 malformed calls arrive on it in one second, or fewer large ones. " +
			"Requests that are not gRPC count as malformed, and so do calls above the concurrency limit. " +
			"A connection is exempt once it has carried an authenticated call, or if it comes from one of the `--trusted-proxies`.",
		[]limit{
			{"an ID token; [a build with Go 1.26](../start/install.md) accepts less over HTTP",
				"{bytes iam/oidc.MaxToken}, of which at most {bytes iam/oidc.maxTokenHeader} and {iam/oidc.maxHeaderValues} values for the JWT header",
				fixed, InvalidIDToken},
			{"a gRPC message after decompression, or the body of an HTTP request, which fails with `REQUEST_TOO_LARGE`",
				"{bytes api/guard.defaultRequestBytes}", fixed, MessageTooLarge},
			{"protobuf messages, JSON objects or JSON arrays in a request; JSON may have twice as many values",
				"{api/guard.maxObjects}, or one for each {bytes api/guard.bytesPerObject} that the API allows in a request", fixed, RequestTooLarge},
			{"time for a client to send or read one message; a slow reader gets `SLOW_READER`, and a slow HTTP request `INVALID_REQUEST`",
				"{api/guard.defaultStall}", fixed, DeadlineExceeded},
			{"time until a connection with unread responses is closed, if their owner is over its budget and it is not from a trusted proxy",
				"{api/guard.defaultStall}", fixed, SlowReader},
			{"a list that is returned as one JSON document", "{bytes api/guard.maxBufferedResponse}", "`--memory-limit`", ResponseTooLarge},
			{"timeout for a unary call without a deadline", "{api/guard.defaultWait}", "the call's deadline", DeadlineExceeded},
			{"rate limit per caller, in requests per second", "none by default", "`rate-limit=` in `--keys-file`", RateLimitExceeded},
			{"distinct sets of object types among the replicas of one tenant", "{authz.maxTenantFeeds}", fixed, Overloaded},
		}},
	{"Budgets",
		"These budgets apply per node. In each, [an owner may use three quarters of what other owners leave free](../operate/sizing.md#how-tenants-share-a-node). " +
			"Where a row gives two values, the lower one applies.",
		[]limit{
			{"in-flight requests, until their responses are sent",
				"{api/guard.defaultRequests}, or one for each {bytes api/guard.memoryPerRequest} of memory",
				"`--memory-limit`", Overloaded},
			{"concurrent reads and lists; additional ones wait until their deadline", "{api/guard.defaultReads}", fixed, Overloaded},
			{"watches and other long-lived streams",
				"{api/guard.defaultStreams}, or one for each {bytes api/guard.memoryPerStream} of memory",
				"`--memory-limit`", Overloaded},
			{"connections", "{api/guard.defaultConnections}, or one for each {bytes api/guard.memoryPerRequest} of memory",
				"`--memory-limit`, `ulimit -n`", ConnectionLimitExceeded},
			{"authenticated connections", "3/4 of all connections, so 9/16 for one owner", fixed, ConnectionLimitExceeded},
			{"anonymous connections, which have not sent valid credentials yet; at the limit, a new address evicts one immediately",
				"1/4 of all connections, so 3/16 for one address; half of that with `--oidc-issuer`", fixed, ConnectionLimitExceeded},
			{"how long a new connection beyond its address's share waits, unread, before the address's oldest anonymous connection is closed",
				"up to {api/guard.maxConnWait}, while the total limit has room; " +
					"no wait if half of the share has ended unauthenticated within {api/guard.floodWindow}", fixed, ConnectionLimitExceeded},
			{"bytes in large messages, separately for queries, writes and unread responses",
				"{bytes api/guard.defaultBytes}, or 1/{api/guard.queryDivisor}, 1/{api/guard.writeDivisor} and " +
					"1/{api/guard.responseDivisor} of the memory", "`--memory-limit`", Overloaded},
			{"memory of large checks and lists, and of schemas that are being validated",
				"1/{server.queryDivisor} of the memory", "`--memory-limit`", Overloaded},
			{"memory of calls that wait for the keys of `--oidc-issuer`; additional calls succeed only if a cached key verifies their token",
				"1/{server.issuerWaitDivisor} of the memory", "`--memory-limit`", IssuerUnavailable},
			{"writes queued for the log", "{bytes commitlog/queue.maxQueuedBytes}, or 1/64 of the memory", "`--memory-limit`", Overloaded},
			{"expensive requests queued for a CPU", "{internal/work.MaxWaiting}", fixed, Overloaded},
		}},
	{"SpiceDB's API", "The reason is in the metadata `pemba_reason` of the [error](../migrate/spicedb.md#errors).", []limit{
		{"preconditions per write", "{api/spicedb.maxPreconditions}", fixed, RequestTooLarge},
		{"a context", "{bytes api/spicedb.DefaultContextLimit} by default, at most {bytes api/spicedb.MaxContextLimit}",
			"`--spicedb-context-limit`", RequestTooLarge},
		{"depth of an expand tree", "{api/spicedb.maxLevels}", fixed, QueryLimitExceeded},
		{"an expansion, a reflection or comparison of the schema, or a wildcard with its excluded subjects",
			"{bytes api/spicedb.maxMessageBytes}", fixed, ResponseTooLarge},
	}},
	{"OpenFGA's API and AuthZEN", "Clients see OpenFGA's [error codes](../migrate/openfga.md#errors). Over gRPC, the details have the reason.", []limit{
		{"tuples in a write, checks in a batch, or evaluations in an AuthZEN request",
			"{api/openfga.DefaultBatchLimit} by default, at most {api/openfga.MaxItems}",
			"`--openfga-batch-limit`", RequestTooLarge},
		{"an object or a user", "{api/openfga.maxObjectLen} characters for an object, {api/openfga.maxUserLen} for a user", fixed, InvalidField},
		{"page size", "100", fixed, InvalidField},
		{"ReadChanges page size", "{api/openfga.DefaultChangesLimit} by default, at most {api/openfga.MaxItems}",
			"`--openfga-changes-limit`", InvalidField},
		{"a request", "{bytes api/openfga.maxRequestBytes}, or {bytes api/openfga.maxModelRequestBytes} for a model", fixed, RequestTooLarge},
		{"request context size", "{bytes api/openfga.maxContextBytes}", fixed, RequestTooLarge},
		{"a model", "{bytes authz.MaxModelBytes} as protobuf, and {bytes schema.MaxSourceLen} as schema text", fixed, RequestTooLarge},
		{"nested objects in a model", "{authz.MaxModelObjects}", fixed, RequestTooLarge},
		{"assertions per model", "{bytes authz.MaxAssertionBytes}", fixed, RequestTooLarge},
		{"ListObjects and ListUsers results; the rest are omitted", "{api/openfga.DefaultListLimit}", "`--openfga-list-limit`", ""},
	}},
	{"The IAM", "", []limit{
		{"organizations", "{iam.maxOrganizations}", fixed, QuotaExceeded},
		{"clouds per organization; folders, accounts, keys and workload federations per cloud", "none by default", "`pemba iam quota`", QuotaExceeded},
		{"depth of the resource tree", "{iam.maxLevels}", fixed, InvalidField},
		{"resources in a request's path", "{iam.maxPath}", fixed, InvalidField},
		{"resource ID in a request, or external group ID", "{bytes iam.maxForeignID}", fixed, InvalidField},
		{"a description", "{iam.maxDescription} characters", fixed, InvalidField},
		{"labels per resource", "{iam.maxLabels}", fixed, InvalidField},
		{"access bindings per resource", "{iam.MaxBindings}", fixed, QuotaExceeded},
		{"access bindings per resource, including those that expired in the last day", "{iam.maxStoredBindings}", fixed, QuotaExceeded},
		{"binding or member changes, queries or users per call; permissions per custom role", "{iam.maxRequestItems}", fixed, InvalidField},
		{"access bindings of a group or account that are compared with the caller's", "{iam.maxGroupBindings}", fixed, LimitExceeded},
		{"results per page", "{iam.DefaultPage} by default, at most {iam.MaxPage}", "the field `page_size`", InvalidField},
		{"a request", "{bytes api/iam.maxRequest}", fixed, RequestTooLarge},
		{"custom roles", "{iam.MaxCustomRoles} in an organization", fixed, QuotaExceeded},
		{"permissions across all custom roles", "{iam.maxOrganizationGrants} in an organization", fixed, QuotaExceeded},
		{"a service that you declare",
			"{iam/catalog.maxServicePermissions} permissions, {iam/catalog.maxServiceRoles} roles",
			fixed, InvalidField},
		{"all services that you declare",
			"{iam/catalog.maxDeclaredPermissions} permissions, {iam/catalog.maxDeclaredRoles} roles, " +
				"{bytes iam/catalog.maxDeclaredBytes} of declarations",
			fixed, InvalidField},
		{"registrars per service", "{iam.maxRegistrars}", fixed, QuotaExceeded},
		{"groups that `Authenticate` returns", "{iam.maxCallerGroups}", fixed, LimitExceeded},
		{"scopes per API key, tenants per service account, audiences per workload federation, client IDs per provider",
			"{iam.maxSettingItems}", fixed, InvalidField},
		{"federated credentials per service account or workload identity federation", "{iam.maxFederatedCredentials}", fixed, LimitExceeded},
		{"workload subject", "{iam.maxWorkload} characters", fixed, InvalidField},
		{"workload identity federation audience", "{iam.maxAudience} characters", fixed, InvalidField},
		{"items per group mapping", "{iam.maxMappingItems}, with {bytes iam.maxMappingBytes} in total", fixed, LimitExceeded},
		{"operations that wait for one deletion, or for one group mapping", "{iam.maxJobOperations}", fixed, LimitExceeded},
		{"signing keys that are still needed to verify tokens", "{iam.maxSigningKeys}", fixed, LimitExceeded},
		{"IAM token lifetime", "{iam/credential.MaxTokenLife}", fixed, IAMTokenExpired},
		{"assertion lifetime", "{iam/credential.MaxAssertionLife}", fixed, InvalidCredentials},
		{"login lifetime", "{iam.DefaultLoginAge}",
			"[the federation or provider](../iam/sign-in.md#session-lifetime)", InvalidCredentials},
		{"logins per user; the oldest ends first", "{iam.maxLogins}, and as many in the web console", fixed, ""},
		{"token revocations per node per hour",
			"{iam.maxSubjectRevocations} per account, or {iam.maxRevocationsWhenFull} while its organization is full", fixed, Throttled},
		{"log data written by a user's sign-ins, per node per hour; each takes 2 to 5 KiB",
			"{bytes iam.maxSignInBytes}", fixed, Throttled},
		{"maximum organization size at which users can still sign in", "twice its limit plus {bytes iam.maxSignInExcess}", fixed, QuotaExceeded},
		{"deletion delay", "{iam.defaultDeleteDelay} by default, at most {iam.maxDeleteDelay}", "the field `delete_after`", InvalidField},
		{"how long finished operations are kept", "{iam.operationTTL}, or less if they exceed {bytes iam.maxOperationBytes}",
			fixed, ResourceNotFound},
		{"how long idempotency keys are remembered", "{iam.idempotencyTTL}", fixed, ""},
	}},
}
