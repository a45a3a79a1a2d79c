package agent

import (
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

// imageOf returns the task's image with its current credentials.
func (s *fileStore) imageOf(t *cluster.Task) protocol.Image {
	image := protocol.Image{Ref: t.Spec.ContainerSpec.Image, Service: t.ServiceID}
	if f, ok := s.get(t.ServiceID); ok {
		byRepository, _ := f.Credentials() // see decodeAuth
		image.Auth = byRepository[cluster.Repository(image.Ref)]
	}

	return image
}

// decodeAuth returns nil for missing or malformed credentials. The pull then fails only if the registry requires them.
func decodeAuth(encoded string) *registry.AuthConfig {
	auth, err := authconfig.Decode(encoded)
	if err != nil || encoded == "" {
		return nil
	}
	return auth
}
