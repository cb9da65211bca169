package iam

import (
	"github.com/pemba-authz/pemba/authz"
)

// latest requests a linearizable read, which sees every completed write.
var latest = authz.Consistency{Mode: authz.Latest}

// maxRequest limits the size of a request to Yandex Cloud's API, in bytes. A request with the maximum of
// 1,000 access bindings takes at most 300 KB.
const maxRequest = 1 << 20

// Vendor returns the services of Yandex Cloud's public API that pemba implements. For the services in
// bindingOnlyKinds, it implements only the access binding methods.
func Vendor(c Config) []Mounted {
	ic := newInterceptor(c)
	services := []Mounted{
		ic.endpoints(c.Address),
		ic.operations(),
		ic.analyzer(),
		tokenService{ic}.mounted(),
		accountService{ic}.mounted(),
		keyService{ic}.mounted(),
		roleService{ic}.mounted(),
		apiKeyService{ic}.mounted(),
		accessKeyService{ic}.mounted(),
		temporaryKeyService{ic}.mounted(),
		cloudService{ic}.mounted(),
		folderService{ic}.mounted(),
		organizationService{ic}.mounted(),
		groupService{ic}.mounted(),
	}
	services = append(services, userService{ic}.mounted()...)
	services = append(services,
		workloadFederationService{ic}.mounted(),
		federatedCredentialService{ic}.mounted(),
		federationService{ic}.mounted(),
		groupMappingService{ic}.mounted(),
		refreshTokenService{ic}.mounted(),
		quotaService{ic}.mounted(),
	)
	for _, k := range bindingOnlyKinds {
		services = append(services, ic.bindingOnlyService(k))
	}

	for i := range services {
		services[i].MaxRequestBytes = maxRequest
	}
	return services
}
