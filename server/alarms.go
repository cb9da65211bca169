package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
)

const (
	// alarmInterval is how often the server renews the alarms that it adds to those of its node.
	alarmInterval = time.Second
	// expiryNotice is how long before its expiry a certificate or a key raises an alarm. An authority takes longer to replace.
	expiryNotice          = 14 * 24 * time.Hour
	authorityExpiryNotice = 30 * 24 * time.Hour
)

// updateAlarms raises or clears the alarms about what the node does not know itself.
func (s *Server) updateAlarms(node backend) {
	var broken, expiring []string
	now := node.Clock().Now()
	noteExpiry := func(what string, expires time.Time, notice time.Duration) {
		if !expires.IsZero() && expires.Sub(now) < notice {
			expiring = append(expiring, fmt.Sprintf("%s on %s", what, expires.UTC().Format(time.DateOnly)))
		}
	}
	notePort := func(port string, hasFailed bool, expires, authorityExpires time.Time) {
		if hasFailed {
			broken = append(broken, "the TLS files of the "+port)
		}
		noteExpiry("the certificate of the "+port, expires, expiryNotice)
		noteExpiry("an authority of the "+port, authorityExpires, authorityExpiryNotice)
	}
	if s.tls != nil {
		t := s.tls.current()
		notePort("client port", s.tls.failed.Load(), t.expires, t.authorityExpires)
	}
	if s.nodeTLS != nil {
		t := s.nodeTLS.current()
		notePort("node port", s.nodeTLS.failed.Load(), t.pair.Leaf.NotAfter, t.authorityExpires)
	}
	if s.callers != nil {
		if s.callers.table.failed.Load() {
			broken = append(broken, "the keys file")
		}
		for _, l := range s.callers.table.current().lines {
			if !l.isRefused && l.rights != nil {
				noteExpiry(fmt.Sprintf("the key %q", l.label()), l.rights.Expires, expiryNotice)
			}
		}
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
	set(commitlog.AlarmReloadFailed, broken, "The node cannot load %s, and would not start again. Its log says why.")
	set(commitlog.AlarmCredentialExpires, expiring, "Replace what expires: %s.")
	set(commitlog.AlarmAuditShort, short, "The audit trail has reached --audit-size: %s. The node's log names the tenant that writes most.")
	node.updateAlarms()
}
