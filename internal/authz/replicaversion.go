package authz

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// checkReplicaVersion refuses replicas with an old version of pemba, which
// may answer wrongly.
func (s *Service) checkReplicaVersion(version string) error {
	oldest := s.opts.MinReplicaVersion
	if oldest == "" || compareVersions(version, oldest) >= 0 {
		return nil
	}
	return &Error{Code: FailedPrecondition, Reason: "OLD_REPLICA", Field: "version", Value: version,
		Message: fmt.Sprintf("this server accepts only replicas with pemba %s or later, not %q", oldest, truncate(version)),
		Fix:     "build the program with a newer version; until then, its checks are answered by the servers"}
}

// IsVersion reports whether s is a version like v1.2.3.
func IsVersion(s string) bool { return versionOf(s) != nil }

// compareVersions orders versions like v1.2.3. A version with a suffix, such as v1.2.3-rc.1, is
// older than the one without. Unknown versions are the oldest.
func compareVersions(a, b string) int {
	isRelease := func(s string) int {
		if strings.Contains(s, "-") {
			return 0
		}
		return 1
	}
	return cmp.Or(slices.Compare(versionOf(a), versionOf(b)), cmp.Compare(isRelease(a), isRelease(b)))
}

// versionOf returns the three numbers of a version, nil if it has another form.
func versionOf(s string) []int {
	n := make([]int, 3)
	if _, err := fmt.Sscanf(s, "v%d.%d.%d", &n[0], &n[1], &n[2]); err != nil {
		return nil
	}
	return n
}
