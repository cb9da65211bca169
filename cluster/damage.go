package cluster

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/pemba-authz/pemba/cluster/member"
)

// fileKind is the kind of a file in which the node can find damage while it runs.
type fileKind int

const (
	damagedLog fileKind = iota
	damagedSnapshot
	damagedAudit
)

// repairs says for each kind of file how it is repaired.
var repairs = map[fileKind]string{
	damagedLog:      `the node rewrites it, if necessary after a snapshot of its verified memory, as "pemba cluster snapshot" does`,
	damagedSnapshot: `the node replaces it with a snapshot of its verified memory, as "pemba cluster snapshot" does`,
	damagedAudit:    "the node fetches the records from other members; if none has them, restore or delete the file",
}

// damageReports holds the damage that a running node has found and not repaired yet. It keeps
// AlarmDamagedFile and the node's eligibility up to date. It is safe for concurrent use, and no
// method blocks.
type damageReports struct {
	log         *slog.Logger
	alarms      *member.Alarms
	eligibility *eligibility
	// reported wakes repairDamage. Its capacity is 1.
	reported chan struct{}

	// mu guards the fields below.
	mu sync.Mutex
	// found holds the first damage in each kind of file.
	found map[fileKind]*CorruptError
	// obstacle is why the last repair of the log or the snapshot has failed, or nil.
	obstacle error
}

func newDamageReports(n *Node) *damageReports {
	return &damageReports{
		log: n.log, alarms: n.alarms, eligibility: &n.eligibility, reported: make(chan struct{}, 1), found: map[fileKind]*CorruptError{},
	}
}

// report records damage, unless there already is a report for this kind of file.
func (d *damageReports) report(kind fileKind, damage *CorruptError) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.found[kind] != nil {
		return
	}
	d.found[kind] = damage
	d.log.Error("a file is damaged", "file", damage.File, "err", damage.Err, "repair", repairs[kind])
	d.publish()
	select {
	case d.reported <- struct{}{}:
	default:
	}
}

// resolve records that the given kind of file is intact.
func (d *damageReports) resolve(kind fileKind) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.found[kind] == nil {
		return
	}
	d.log.Warn("a damaged file has been replaced", "file", d.found[kind].File)
	delete(d.found, kind)
	d.publish()
}

// noteObstacle records why a repair of the log or the snapshot has failed.
func (d *damageReports) noteObstacle(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.obstacle == nil {
		d.log.Error("a damaged file cannot be repaired yet; the node keeps trying", "err", err)
	}
	d.obstacle = err
	d.publish()
}

func (d *damageReports) has(kind fileKind) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.found[kind] != nil
}

// publish updates the alarm and the eligibility. The caller must hold mu.
func (d *damageReports) publish() {
	if d.found[damagedLog] == nil && d.found[damagedSnapshot] == nil {
		d.obstacle = nil
		d.eligibility.lift(member.AlarmDamagedFile)
	} else {
		// The node may be unable to bring a follower up to date, but it still serves clients.
		d.eligibility.restrict(member.AlarmDamagedFile, leadAsLastResort)
	}
	var sentences []string
	for _, kind := range slices.Sorted(maps.Keys(d.found)) {
		sentences = append(sentences, fmt.Sprintf("%s is damaged: %v. Repair: %s.", d.found[kind].File, d.found[kind].Err, repairs[kind]))
	}
	if len(sentences) == 0 {
		d.alarms.Clear(member.AlarmDamagedFile)
		return
	}
	if d.obstacle != nil {
		sentences = append(sentences, fmt.Sprintf("The repair has failed so far, so do not restart the node: %v.", d.obstacle))
	}
	d.alarms.Raise(member.AlarmDamagedFile, strings.Join(sentences, " "))
}
