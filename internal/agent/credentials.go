package agent

import (
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
)

// registryAuth are what the task's image is pulled with at the moment, nil for nothing, and a text that is the same for
// the same ones.
func (s *fileStore) registryAuth(t *cluster.Task) (auth *registry.AuthConfig, encoded string) {
	f, ok := s.get(t.ServiceID)
	if !ok || t.Spec.ContainerSpec == nil {
		return nil, ""
	}

	// What cannot be read counts as none: the registry says that it wants some.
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
