package iam

import (
	"github.com/pemba-authz/pemba/internal/authz"
)

// latest is the consistency for decisions.
var latest = authz.Consistency{Mode: authz.Latest}

// maxRequest bounds requests of the vendor's API: 1,000 bindings have at most 300 KB.
const maxRequest = 1 << 20

// Vendor returns the services of the vendor's public API that are served,
// whole or their access bindings only.
func Vendor(c Config) []Mounted {
	c = c.withDefaults()
	ic := &interceptor{iam: c.Service, log: c.Log}
	services := []Mounted{
		ic.endpoints(c.Address), ic.operations(), ic.analyzer(),
		tokenService{ic}.mounted(), accountService{ic}.mounted(), keyService{ic}.mounted(), roleService{ic}.mounted(),
		apiKeyService{ic}.mounted(),
		accessKeyService{ic}.mounted(), temporaryKeyService{ic}.mounted(),
		cloudService{ic}.mounted(), folderService{ic}.mounted(), organizationService{ic}.mounted(), groupService{ic}.mounted(),
	}
	services = append(services, userService{ic}.mounted()...)
	services = append(services, workloadFederationService{ic}.mounted(), federatedCredentialService{ic}.mounted())
	services = append(services, federationService{ic}.mounted(), groupMappingService{ic}.mounted(), refreshTokenService{ic}.mounted())
	services = append(services, quotaService{ic}.mounted())
	for _, k := range guardedKinds {
		services = append(services, ic.guarded(k))
	}
	for i := range services {
		services[i].MaxRequestBytes = maxRequest
	}
	return services
}
