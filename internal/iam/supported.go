package iam

import "github.com/pemba-authz/pemba/internal/authz"

// credentialsLevel is the feature level of members that know every type of credential (API
// keys, AWS-compatible keys, logins, and federations of users and workloads), and that can
// delete organizations and remove users from one of several.
const credentialsLevel = 3

// accountsLevel is the feature level of members that know the section [accounts] of catalogues,
// and that do not delete the account of a cluster's nodes.
const accountsLevel = 4

// mustSupportCredentials refuses to store data that a member of an older version does not
// know. Such a member could not tell that a credential has ended, and would delete an
// organization without its contents.
func (s *Service) mustSupportCredentials() error { return s.mustSupport(credentialsLevel) }

func (s *Service) mustSupport(level int) error {
	if s.tenant.FeatureLevel() >= level {
		return nil
	}
	return levelTooLow()
}

func levelTooLow() *Error {
	return &Error{Code: authz.FailedPrecondition, Reason: "LEVEL", Message: "not every member of the cluster supports this yet", Fix: "upgrade all members"}
}
