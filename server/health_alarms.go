package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
)

// alarmInterval is how often Server.updateAlarms runs.
const alarmInterval = time.Second

// updateAlarms raises or clears the alarms that the backend cannot detect by itself. These cover files that
// fail to load, expiring credentials, and insufficient audit retention.
func (s *Server) updateAlarms(node backend) {
	var broken, expiring, overdue []string
	noteEndpoint := func(name string, hasFailed bool, certificates *certificateSet) {
		if hasFailed {
			broken = append(broken, "the TLS files of the "+name)
		}
		// Certificates expire by the machine's wall clock, whereas keys expire by the cluster's time.
		found := certificates.findAlarms(name, time.Now())
		expiring = append(expiring, found[commitlog.AlarmCredentialExpiring]...)
		overdue = append(overdue, found[commitlog.AlarmCertificateExpiryImminent]...)
	}

	if s.tls != nil {
		noteEndpoint("client port", s.tls.failed.Load(), s.tls.current().certificates)
	}
	if s.nodeTLS != nil {
		noteEndpoint("node port", s.nodeTLS.failed.Load(), s.nodeTLS.current().certificates)
	}
	if certificates := s.followCertificates.Load(); certificates != nil {
		noteEndpoint("connection to the cluster", false, certificates)
	}

	if s.callers != nil {
		if s.callers.table.failed.Load() {
			broken = append(broken, "the keys file")
		}
		now := node.Clock().Now()
		expiring = append(expiring, expiringKeys(s.callers.table.current().lines, now)...)
	}

	var short []string
	shortfalls := node.AuditShortfalls()
	for _, log := range slices.Sorted(maps.Keys(shortfalls)) {
		if found := shortfalls[log]; found.Missing > 0 {
			short = append(short, fmt.Sprintf("its log of %s lacks %v", log, found.Missing.Round(time.Minute)))
		}
	}

	alarms := node.Alarms()
	set := func(cause commitlog.Cause, found []string, format string) {
		const maxListed = 5
		if len(found) > maxListed {
			found = append(found[:maxListed], "more")
		}
		alarms.Set(cause, len(found) > 0, fmt.Sprintf(format, strings.Join(found, ", and ")))
	}

	set(commitlog.AlarmReloadFailed, broken, "The node cannot load %s, and would fail to restart. See its log.")
	set(commitlog.AlarmCredentialExpiring, expiring, "Replace these expiring credentials: %s.")
	set(commitlog.AlarmCertificateExpiryImminent, overdue, "New connections fail, or soon will: %s. Renew the certificates now.")
	set(commitlog.AlarmAuditRetentionShort, short, "The audit trail has reached --audit-max-size: %s. The node's log names the tenant that writes most.")
	node.updateAlarms()
}

// expiringKeys describes the lines of the keys file that have expired, or will expire within expiryNotice.
func expiringKeys(lines []callerLine, now time.Time) []string {
	var expiring []string
	for _, l := range lines {
		hasExpiry := l.privileges != nil && !l.privileges.Expires.IsZero()
		if !l.isRejected && hasExpiry && l.privileges.Expires.Sub(now) < expiryNotice {
			expiring = append(expiring, fmt.Sprintf("the key %q on %s", l.label(), l.privileges.Expires.UTC().Format(time.DateOnly)))
		}
	}
	return expiring
}
