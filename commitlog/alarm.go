package commitlog

// An Alarm says that a node is running but unhealthy, and needs an operator's attention.
type Alarm struct {
	Cause AlarmCause
	// Detail says what the node has found and what the operator should do, in whole sentences.
	Detail string
}

// AlarmCause is the kind of an Alarm. Its values appear in the cluster's status, in metrics and in the runbook.
type AlarmCause string

// These are the causes of alarms.
const (
	// AlarmClockWrong means that the node's wall clock differs from the voters' clocks, or is far behind the watermark.
	AlarmClockWrong AlarmCause = "clock_wrong"
	// AlarmDamagedFile means that the node has found damage in one of its files.
	AlarmDamagedFile AlarmCause = "damaged_file"
	// AlarmSlowDisk means that the node's disk hangs, or syncs far too slowly.
	AlarmSlowDisk AlarmCause = "slow_disk"
	// AlarmDiskFull means that the node's free disk space is below its reserve.
	AlarmDiskFull AlarmCause = "disk_full"
	// AlarmForeignNode means that a node of another cluster or generation answers at a member's address.
	AlarmForeignNode AlarmCause = "foreign_node"
	// AlarmNoAgreement means that a round of hashes has found wrong data, but no majority of the voters has said which node is wrong.
	AlarmNoAgreement AlarmCause = "no_agreement"
	// AlarmLostWrites means that the database has lost acknowledged commits, and has not been recovered yet.
	AlarmLostWrites AlarmCause = "lost_writes"
	// AlarmNoStandby means that commits wait for a synchronous standby of the database, or that it no longer has one.
	AlarmNoStandby AlarmCause = "no_standby"
	// AlarmDamagedTenant means that the node has closed a tenant, because it cannot read its data in the database.
	AlarmDamagedTenant AlarmCause = "damaged_tenant"
)

// AlarmCauses returns all causes of alarms.
func AlarmCauses() []AlarmCause {
	return []AlarmCause{
		AlarmClockWrong, AlarmDamagedFile, AlarmSlowDisk, AlarmDiskFull,
		AlarmForeignNode, AlarmNoAgreement, AlarmLostWrites, AlarmNoStandby, AlarmDamagedTenant,
	}
}
