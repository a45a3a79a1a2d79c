package cluster

import "github.com/moby/moby/api/pkg/authconfig"

// HasLogin reports whether an X-Registry-Auth header holds credentials. A client without any still sends one, in
// which a credential helper leaves the registry's address.
func HasLogin(encoded string) bool {
	a, err := authconfig.Decode(encoded)
	return err == nil && a.Username+a.Password+a.Auth+a.IdentityToken+a.RegistryToken != ""
}
