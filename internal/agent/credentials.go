package agent

import (
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
)

// registryAuth returns the current credentials for the task's image, or nil if there are none. It also returns their
// encoded form, which identifies the pulls that can be shared.
func (s *fileStore) registryAuth(t *cluster.Task) (auth *registry.AuthConfig, encoded string) {
	f, ok := s.get(t.ServiceID)
	if !ok || t.Spec.ContainerSpec == nil {
		return nil, ""
	}

	// Treat malformed credentials as missing. The pull then fails only if the registry requires them.
	byRepository, err := f.Credentials()
	if err != nil {
		return nil, ""
	}

	encoded = byRepository[cluster.Repository(t.Spec.ContainerSpec.Image)]
	if encoded == "" {
		return nil, ""
	}

	auth, err = authconfig.Decode(encoded)
	if err != nil {
		return nil, ""
	}

	return auth, encoded
}
