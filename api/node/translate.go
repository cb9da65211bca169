package node

import (
	"time"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	nodev1 "github.com/pemba-authz/pemba/proto/pemba/node/v1"
	"github.com/pemba-authz/pemba/store"
)

// This file converts between the types of package cluster and the protobuf messages of the node service.
// Functions with the suffix "Out" build a message, and functions with the suffix "In" read one.

func failureOut(f cluster.Failure) *nodev1.Failure {
	return &nodev1.Failure{NotApplied: f.Certain, Reason: f.Reason, Message: f.Message, Fix: f.Fix}
}

func failureIn(f *nodev1.Failure) error {
	return cluster.Failure{Certain: f.GetNotApplied(), Reason: f.GetReason(), Message: f.GetMessage(), Fix: f.GetFix()}.Err()
}

func resultOut(r cluster.Result) *nodev1.Result {
	if r.Err != nil {
		return &nodev1.Result{Failure: failureOut(cluster.FailureOf(r.Err))}
	}
	o := r.Outcome
	return &nodev1.Result{
		Code:      uint32(o.Code),
		Revision:  o.Revision,
		Index:     int64(o.Index),
		Detail:    o.Detail,
		Replayed:  o.Replayed,
		Created:   int64(o.Counts.Created),
		Changed:   int64(o.Counts.Changed),
		Deleted:   int64(o.Counts.Deleted),
		Unchanged: int64(o.Counts.Unchanged),
	}
}

func resultIn(r *nodev1.Result) cluster.Result {
	if f := r.GetFailure(); f != nil {
		return cluster.Result{Err: failureIn(f)}
	}
	return cluster.Result{Outcome: store.Outcome{
		Code:     store.Code(r.GetCode()),
		Revision: r.GetRevision(),
		Index:    int(r.GetIndex()),
		Detail:   r.GetDetail(),
		Replayed: r.GetReplayed(),
		Counts: store.WriteCounts{
			Created:   int(r.GetCreated()),
			Changed:   int(r.GetChanged()),
			Deleted:   int(r.GetDeleted()),
			Unchanged: int(r.GetUnchanged()),
		},
	}}
}

func termReportOut(r cluster.TermReport) *nodev1.TermReport {
	return &nodev1.TermReport{NodeId: r.NodeID, Term: r.Term}
}

func termReportIn(r *nodev1.TermReport) cluster.TermReport {
	return cluster.TermReport{NodeID: r.GetNodeId(), Term: r.GetTerm()}
}

func diskReportOut(r cluster.DiskReport) *nodev1.DiskResponse {
	return &nodev1.DiskResponse{Member: termReportOut(r.Member), LastLogIndex: r.LastIndex, Latency: int64(r.Latency), Low: r.IsLow, AvailableBytes: r.Available}
}

func diskReportIn(r *nodev1.DiskResponse) cluster.DiskReport {
	return cluster.DiskReport{
		Member:    termReportIn(r.GetMember()),
		LastIndex: r.GetLastLogIndex(),
		Latency:   time.Duration(r.GetLatency()),
		IsLow:     r.GetLow(),
		Available: r.GetAvailableBytes(),
	}
}

func nodeInfoOut(info cluster.NodeInfo) *nodev1.DiscoverResponse {
	return &nodev1.DiscoverResponse{
		NodeId:          info.NodeID,
		DiskId:          info.DiskID,
		Address:         info.Addr,
		Stage:           string(info.Stage),
		ClusterId:       info.ClusterID,
		BootstrapExpect: int32(info.Expect),
		FeatureLevel:    int32(info.Level),
		LeaderAddress:   info.Leader,
		ProposerId:      info.Proposer,
		RecoveryEpoch:   info.RecoveryEpoch,
		Starting:        info.Starting,
		ProcessId:       info.Process,
	}
}

// nodeInfo is implemented by the Discover responses of both the node port and the client port.
type nodeInfo interface {
	GetNodeId() string
	GetDiskId() string
	GetAddress() string
	GetStage() string
	GetClusterId() string
	GetBootstrapExpect() int32
	GetFeatureLevel() int32
	GetLeaderAddress() string
	GetProposerId() string
	GetRecoveryEpoch() uint64
	GetStarting() bool
	GetProcessId() string
}

func nodeInfoIn(info nodeInfo) cluster.NodeInfo {
	return cluster.NodeInfo{
		NodeID:        info.GetNodeId(),
		DiskID:        info.GetDiskId(),
		Addr:          info.GetAddress(),
		Stage:         cluster.Stage(info.GetStage()),
		ClusterID:     info.GetClusterId(),
		Expect:        int(info.GetBootstrapExpect()),
		Level:         int(info.GetFeatureLevel()),
		Leader:        info.GetLeaderAddress(),
		Proposer:      info.GetProposerId(),
		RecoveryEpoch: info.GetRecoveryEpoch(),
		Starting:      info.GetStarting(),
		Process:       info.GetProcessId(),
	}
}

func planOut(p cluster.BootstrapPlan) *nodev1.PromiseRequest {
	r := &nodev1.PromiseRequest{ClusterId: p.Cluster, Ballot: p.Ballot}
	for _, f := range p.InitialMembers {
		r.InitialMembers = append(r.InitialMembers, &nodev1.InitialMember{Id: f.ID, DiskId: f.Disk, Address: f.Addr, FeatureLevel: int32(f.Level)})
	}
	return r
}

func planIn(r *nodev1.PromiseRequest) cluster.BootstrapPlan {
	p := cluster.BootstrapPlan{Cluster: r.GetClusterId(), Ballot: r.GetBallot()}
	for _, f := range r.GetInitialMembers() {
		p.InitialMembers = append(p.InitialMembers, cluster.InitialMember{ID: f.GetId(), Disk: f.GetDiskId(), Addr: f.GetAddress(), Level: int(f.GetFeatureLevel())})
	}
	return p
}

func joinOut(r cluster.JoinRequest) *nodev1.JoinRequest {
	return &nodev1.JoinRequest{
		Id:            r.ID,
		DiskId:        r.Disk,
		Address:       r.Addr,
		ClientAddress: r.ClientAddr,
		Voter:         r.Voter,
		FeatureLevel:  int32(r.Level),
		ClusterId:     r.Cluster,
		RecoveryEpoch: r.RecoveryEpoch,
		Ready:         r.Ready,
		Revision:      r.Revision,
		ProcessId:     r.Process,
	}
}

func joinIn(r *nodev1.JoinRequest) cluster.JoinRequest {
	return cluster.JoinRequest{
		ID:            r.GetId(),
		Disk:          r.GetDiskId(),
		Addr:          r.GetAddress(),
		ClientAddr:    r.GetClientAddress(),
		Voter:         r.GetVoter(),
		Level:         int(r.GetFeatureLevel()),
		Cluster:       r.GetClusterId(),
		RecoveryEpoch: r.GetRecoveryEpoch(),
		Ready:         r.GetReady(),
		Revision:      r.GetRevision(),
		Process:       r.GetProcessId(),
	}
}

func joinedOut(j cluster.Joined) *nodev1.JoinResponse {
	return &nodev1.JoinResponse{ClusterId: j.Cluster, RecoveryEpoch: j.RecoveryEpoch, Known: j.Known, Done: j.Done}
}

func joinedIn(r *nodev1.JoinResponse) cluster.Joined {
	return cluster.Joined{Cluster: r.GetClusterId(), RecoveryEpoch: r.GetRecoveryEpoch(), Known: r.GetKnown(), Done: r.GetDone()}
}

func statusOut(s cluster.NodeStatus) *nodev1.StatusResponse {
	return &nodev1.StatusResponse{
		Id:                 s.ID,
		Address:            s.Addr,
		ClientAddress:      s.ClientAddr,
		State:              s.State,
		Version:            s.Version,
		FeatureLevel:       int32(s.Level),
		Ready:              s.Ready,
		Term:               s.Term,
		AppliedRevision:    s.Applied,
		CommitIndex:        s.CommitIndex,
		LastLogIndex:       s.LastLogIndex,
		LastContact:        int64(s.LastContact),
		Clock:              s.Clock.Wall,
		DiskFull:           s.DiskFull,
		MaxDepth:           int32(s.MaxDepth),
		RoleCatalogVersion: int32(s.RoleCatalogVersion),
		MemoryUsed:         s.Memory.Used,
		MemoryLimit:        s.Memory.Limit,
		Watermark:          s.Clock.Watermark.Time,
		TimeResets:         s.Clock.Watermark.Resets,
		KeysDigest:         s.Keys.Digest,
		KeysAge:            int64(s.Keys.Age),
		Alarms:             alarmsOut(s.Alarms),
	}
}

func statusIn(r *nodev1.StatusResponse) cluster.NodeStatus {
	return cluster.NodeStatus{
		ID:                 r.GetId(),
		Addr:               r.GetAddress(),
		ClientAddr:         r.GetClientAddress(),
		State:              r.GetState(),
		Version:            r.GetVersion(),
		Level:              int(r.GetFeatureLevel()),
		Ready:              r.GetReady(),
		Term:               r.GetTerm(),
		Applied:            r.GetAppliedRevision(),
		CommitIndex:        r.GetCommitIndex(),
		LastLogIndex:       r.GetLastLogIndex(),
		LastContact:        time.Duration(r.GetLastContact()),
		DiskFull:           r.GetDiskFull(),
		MaxDepth:           int(r.GetMaxDepth()),
		RoleCatalogVersion: int(r.GetRoleCatalogVersion()),
		Memory:             cluster.MemoryUse{Used: r.GetMemoryUsed(), Limit: r.GetMemoryLimit()},
		Clock:              clock.Reading{Wall: r.GetClock(), Watermark: store.Watermark{Resets: r.GetTimeResets(), Time: r.GetWatermark()}},
		Keys:               commitlog.KeySet{Digest: r.GetKeysDigest(), Age: time.Duration(r.GetKeysAge())},
		Alarms:             alarmsIn(r.GetAlarms()),
	}
}

func alarmsOut(alarms []commitlog.Alarm) []*nodev1.Alarm {
	var messages []*nodev1.Alarm
	for _, a := range alarms {
		messages = append(messages, &nodev1.Alarm{Cause: string(a.Cause), Detail: a.Detail})
	}
	return messages
}

func alarmsIn(messages []*nodev1.Alarm) []commitlog.Alarm {
	var alarms []commitlog.Alarm
	for _, m := range messages {
		alarms = append(alarms, commitlog.Alarm{Cause: commitlog.Cause(m.GetCause()), Detail: m.GetDetail()})
	}
	return alarms
}
