package iam

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// minFeatureLevel is the feature level of the oldest version whose IAM data this one reads.
const minFeatureLevel = 4

// signInLevel is the feature level from which all nodes know Login.RevokedIn, Provider.TrustEmail
// and group mappings.
const signInLevel = 5

// consoleLevel is the feature level from which all nodes know the console's client and its logins.
const consoleLevel = 6

func (s *Service) mustHaveSignInLevel(what string) error  { return s.mustHaveLevel(signInLevel, what) }
func (s *Service) mustHaveConsoleLevel(what string) error { return s.mustHaveLevel(consoleLevel, what) }

// mustHaveLevel refuses what older nodes would ignore or lose.
func (s *Service) mustHaveLevel(needed int, what string) error {
	if level := s.tenant.FeatureLevel(); int(level) < needed {
		return newError(apierr.Level, fmt.Sprintf("%s needs feature level %d, but the cluster has %d", what, needed, level), "upgrade all members")
	}
	return nil
}

// migrations are those that the oldest supported version runs in the background. This version
// requires that they are finished. It marks new data as finished, too, because a member of that
// version would otherwise run them.
var migrations = []struct{ name, record, done string }{
	{"converting federations", "federations-converted", "yes"},
	{"counting resources for quotas", "quota-counting", "done"},
}

// checkFeatureLevel returns an error if a member is too old for the data that Initialize writes.
func (s *Service) checkFeatureLevel() error {
	if level := s.tenant.FeatureLevel(); level < minFeatureLevel {
		return newError(apierr.Level, fmt.Sprintf("the IAM needs feature level %d, but the cluster has %d", minFeatureLevel, level), "upgrade all members")
	}
	return nil
}

// CheckMigrations returns an error if the stored data is too old for this version. A node must
// not start serving after an error.
func (s *Service) CheckMigrations(ctx context.Context) error {
	err := s.checkMigrations(ctx, authz.Any)
	if err != nil { // this node may lag
		err = s.checkMigrations(ctx, authz.Latest)
	}
	return err
}

func (s *Service) checkMigrations(ctx context.Context, level authz.ConsistencyMode) error {
	v, err := s.view(ctx, authz.Consistency{Mode: level})
	if isNotInitialized(err) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, m := range migrations {
		if state, _ := v.Record(m.record); string(state) != m.done {
			return newError(apierr.UnfinishedMigration, "the IAM data is too old for this version of pemba: it has not finished "+m.name,
				fmt.Sprintf("first run all nodes with a version whose feature level is %d, and with the master key, for a minute", minFeatureLevel))
		}
	}
	return nil
}
