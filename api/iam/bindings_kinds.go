package iam

// A bindingOnlyKind is a kind of resource, such as a disk, that is managed by another cloud service. For such
// resources, pemba serves only the access binding methods.
type bindingOnlyKind struct {
	// service is the name of the gRPC service, without the prefix "yandex.cloud.".
	service string
	// file is the path of the service's .proto file, without the prefix "yandex/cloud/".
	file string
	// kind is the ID of the resource kind.
	kind string
	// endpoint is the ID under which SDKs look up the address of the service.
	endpoint string
	// format selects the messages that the service's binding operations return.
	format bindingsFormat
}

// A bindingsFormat selects the response and metadata message types of an operation that changes access
// bindings. These types vary among Yandex Cloud's services.
type bindingsFormat uint8

const (
	// deltasResponse means that the response is an access.AccessBindingsOperationResult.
	deltasResponse bindingsFormat = iota
	// emptyResponse means that the response is a google.protobuf.Empty.
	emptyResponse
	// communityResponse is like emptyResponse, but uses the metadata messages for DataSphere communities.
	communityResponse
	// projectResponse is like emptyResponse, but uses the metadata messages for DataSphere projects.
	projectResponse
)

// bindingOnlyKinds lists every service of Yandex Cloud's API that has access bindings, except the
// services that pemba implements completely.
var bindingOnlyKinds = []bindingOnlyKind{
	{"airflow.v1.ClusterService", "airflow/v1/cluster_service.proto", "managed-airflow.cluster", "managed-airflow", deltasResponse},
	{"audittrails.v1.TrailService", "audittrails/v1/trail_service.proto", "audit-trails.trail", "audittrails", emptyResponse},
	{
		"certificatemanager.v1.CertificateService", "certificatemanager/v1/certificate_service.proto",
		"certificate-manager.certificate", "certificate-manager", emptyResponse,
	},
	{"clouddesktop.v1.api.DesktopGroupService", "clouddesktop/v1/desktop_group_service.proto", "vdi.desktopGroup", "clouddesktops", emptyResponse},
	{"cloudregistry.v1.ArtifactService", "cloudregistry/v1/artifact_service.proto", "cloud-registry.artifact", "cloud-registry", emptyResponse},
	{"cloudregistry.v1.RegistryService", "cloudregistry/v1/registry_service.proto", "cloud-registry.registry", "cloud-registry", emptyResponse},
	{"compute.v1.DiskPlacementGroupService", "compute/v1/disk_placement_group_service.proto", "compute.diskPlacementGroup", "compute", deltasResponse},
	{"compute.v1.DiskService", "compute/v1/disk_service.proto", "compute.disk", "compute", deltasResponse},
	{"compute.v1.FilesystemService", "compute/v1/filesystem_service.proto", "compute.filesystem", "compute", deltasResponse},
	{"compute.v1.GpuClusterService", "compute/v1/gpu_cluster_service.proto", "compute.gpuCluster", "compute", deltasResponse},
	{"compute.v1.HostGroupService", "compute/v1/host_group_service.proto", "compute.hostGroup", "compute", deltasResponse},
	{"compute.v1.ImageService", "compute/v1/image_service.proto", "compute.image", "compute", deltasResponse},
	{"compute.v1.InstanceService", "compute/v1/instance_service.proto", "compute.instance", "compute", deltasResponse},
	{"compute.v1.PlacementGroupService", "compute/v1/placement_group_service.proto", "compute.placementGroup", "compute", deltasResponse},
	{"compute.v1.SnapshotScheduleService", "compute/v1/snapshot_schedule_service.proto", "compute.snapshotSchedule", "compute", deltasResponse},
	{"compute.v1.SnapshotService", "compute/v1/snapshot_service.proto", "compute.snapshot", "compute", deltasResponse},
	{"compute.v1.instancegroup.InstanceGroupService", "compute/v1/instancegroup/instance_group_service.proto", "compute.instanceGroup", "compute", emptyResponse},
	{"containerregistry.v1.RegistryService", "containerregistry/v1/registry_service.proto", "container-registry.registry", "container-registry", emptyResponse},
	{
		"containerregistry.v1.RepositoryService", "containerregistry/v1/repository_service.proto",
		"container-registry.repository", "container-registry", emptyResponse,
	},
	{"dataproc.v1.ClusterService", "dataproc/v1/cluster_service.proto", "dataproc.cluster", "dataproc", deltasResponse},
	{"datasphere.v2.CommunityService", "datasphere/v2/community_service.proto", "datasphere.community", "datasphere", communityResponse},
	{"datasphere.v2.ProjectService", "datasphere/v2/project_service.proto", "datasphere.project", "datasphere", projectResponse},
	{"dns.v1.DnsFirewallService", "dns/v1/dns_firewall_service.proto", "dns.dnsFirewall", "dns", emptyResponse},
	{"dns.v1.DnsInboundEndpointService", "dns/v1/dns_endpoint_service.proto", "dns.dnsInboundEndpoint", "dns", emptyResponse},
	{"dns.v1.DnsZoneService", "dns/v1/dns_zone_service.proto", "dns.dnsZone", "dns", emptyResponse},
	{"k8s.v1.ClusterService", "k8s/v1/cluster_service.proto", "k8s.cluster", "managed-kubernetes", deltasResponse},
	{"kms.v1.SymmetricKeyService", "kms/v1/symmetric_key_service.proto", "kms.symmetricKey", "kms", emptyResponse},
	{
		"kms.v1.asymmetricencryption.AsymmetricEncryptionKeyService", "kms/v1/asymmetricencryption/asymmetric_encryption_key_service.proto",
		"kms.asymmetricEncryptionKey", "kms", emptyResponse,
	},
	{
		"kms.v1.asymmetricsignature.AsymmetricSignatureKeyService", "kms/v1/asymmetricsignature/asymmetric_signature_key_service.proto",
		"kms.asymmetricSignatureKey", "kms", emptyResponse,
	},
	{"lockbox.v1.SecretService", "lockbox/v1/secret_service.proto", "lockbox.secret", "lockbox", emptyResponse},
	{"logging.v1.ExportService", "logging/v1/export_service.proto", "logging.export", "logging", emptyResponse},
	{"logging.v1.LogGroupService", "logging/v1/log_group_service.proto", "logging.logGroup", "logging", emptyResponse},
	{"logging.v1.SinkService", "logging/v1/sink_service.proto", "logging.sink", "logging", emptyResponse},
	{"mdb.clickhouse.v1.ClusterService", "mdb/clickhouse/v1/cluster_service.proto", "managed-clickhouse.cluster", "managed-clickhouse", deltasResponse},
	{"mdb.greenplum.v1.ClusterService", "mdb/greenplum/v1/cluster_service.proto", "managed-greenplum.cluster", "managed-greenplum", deltasResponse},
	{"mdb.kafka.v1.ClusterService", "mdb/kafka/v1/cluster_service.proto", "managed-kafka.cluster", "managed-kafka", deltasResponse},
	{"mdb.mongodb.v1.ClusterService", "mdb/mongodb/v1/cluster_service.proto", "managed-mongodb.cluster", "managed-mongodb", deltasResponse},
	{"mdb.mysql.v1.ClusterService", "mdb/mysql/v1/cluster_service.proto", "managed-mysql.cluster", "managed-mysql", deltasResponse},
	{"mdb.opensearch.v1.ClusterService", "mdb/opensearch/v1/cluster_service.proto", "managed-opensearch.cluster", "managed-opensearch", deltasResponse},
	{"mdb.postgresql.v1.ClusterService", "mdb/postgresql/v1/cluster_service.proto", "managed-postgresql.cluster", "managed-postgresql", deltasResponse},
	{"mdb.redis.v1.ClusterService", "mdb/redis/v1/cluster_service.proto", "managed-redis.cluster", "managed-redis", deltasResponse},
	{"mdb.spqr.v1.ClusterService", "mdb/spqr/v1/cluster_service.proto", "managed-spqr.cluster", "managed-spqr", deltasResponse},
	{"metastore.v1.ClusterService", "metastore/v1/cluster_service.proto", "managed-metastore.cluster", "managed-metastore", deltasResponse},
	{
		"organizationmanager.v1.idp.UserpoolService", "organizationmanager/v1/idp/userpool_service.proto",
		"organization-manager.userpool", "organization-manager", deltasResponse,
	},
	{
		"organizationmanager.v1.idp.application.oauth.ApplicationService", "organizationmanager/v1/idp/application/oauth/application_service.proto",
		"organization-manager.oauthApplication", "organization-manager", deltasResponse,
	},
	{
		"organizationmanager.v1.idp.application.saml.ApplicationService", "organizationmanager/v1/idp/application/saml/application_service.proto",
		"organization-manager.samlApplication", "organization-manager", deltasResponse,
	},
	{
		"serverless.apigateway.v1.ApiGatewayService", "serverless/apigateway/v1/apigateway_service.proto",
		"api-gateway.apiGateway", "serverless-apigateway", emptyResponse,
	},
	{
		"serverless.containers.v1.ContainerService", "serverless/containers/v1/container_service.proto",
		"serverless-containers.container", "serverless-containers", emptyResponse,
	},
	{"serverless.eventrouter.v1.BusService", "serverless/eventrouter/v1/bus_service.proto", "serverless.bus", "serverless-eventrouter", emptyResponse},
	{
		"serverless.eventrouter.v1.ConnectorService", "serverless/eventrouter/v1/connector_service.proto",
		"serverless.eventrouterConnector", "serverless-eventrouter", emptyResponse,
	},
	{
		"serverless.eventrouter.v1.RuleService", "serverless/eventrouter/v1/rule_service.proto",
		"serverless.eventrouterRule", "serverless-eventrouter", emptyResponse,
	},
	{"serverless.functions.v1.FunctionService", "serverless/functions/v1/function_service.proto", "functions.function", "serverless-functions", emptyResponse},
	{"serverless.mcpgateway.v1.McpGatewayService", "serverless/mcpgateway/v1/mcp_gateway_service.proto", "serverless.mcpGateway", "mcp-gateway", emptyResponse},
	{"serverless.mdbproxy.v1.ProxyService", "serverless/mdbproxy/v1/proxy_service.proto", "serverless.mdbProxy", "mdbproxy", emptyResponse},
	{"serverless.workflows.v1.WorkflowService", "serverless/workflows/v1/workflow_service.proto", "serverless.workflow", "serverless-workflows", emptyResponse},
	{"spark.v1.ClusterService", "spark/v1/cluster_service.proto", "managed-spark.cluster", "managed-spark", deltasResponse},
	{"storage.v1.BucketService", "storage/v1/bucket_service.proto", "storage.bucket", "storage-api", emptyResponse},
	{"trino.v1.ClusterService", "trino/v1/cluster_service.proto", "managed-trino.cluster", "managed-trino", deltasResponse},
	{"video.v1.ChannelService", "video/v1/channel_service.proto", "video.channel", "video", deltasResponse},
	{"ydb.v1.BackupService", "ydb/v1/backup_service.proto", "ydb.backup", "ydb", emptyResponse},
	{"ydb.v1.DatabaseService", "ydb/v1/database_service.proto", "ydb.database", "ydb", emptyResponse},
}
