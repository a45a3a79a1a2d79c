package control

import (
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// maxAuthSize limits an X-Registry-Auth header, in bytes. A large token needs about a tenth of it.
const maxAuth = 64 << 10

// checkAuth rejects an oversized or malformed X-Registry-Auth header.
func checkAuth(encoded string) error {
	if len(encoded) > maxAuth {
		return invalid("invalid X-Registry-Auth header: it has %d bytes, at most %d", len(encoded), maxAuth)
	}
	if _, err := authconfig.Decode(encoded); err != nil {
		return invalid("invalid X-Registry-Auth header: %s", err)
	}
	return nil
}

// registryAuthFor returns the credentials for an image: those in the request, or else those stored for the service
// and the image's repository. It never returns nil.
func authOf(snap *store.Snapshot, serviceID, image, encoded string) *registry.AuthConfig {
	if encoded == "" {
		if c, ok := store.Get[*cluster.Credentials](snap, serviceID); ok {
			encoded = c.Auth[cluster.Repository(image)]
		}
	}

	a, err := authconfig.Decode(encoded)
	if err != nil {
		return &registry.AuthConfig{}
	}

	return a
}

// storeCredentials updates the credentials with which nodes pull the service's images. Credentials in the request
// apply to the current image. Without any, an image inherits those of the previous image if both are in the same
// registry. Entries that neither the current nor the previous spec uses are dropped. old is nil for a new service.
func keepAuth(tx *store.Tx, s, old *cluster.Service, encoded string) {
	have, known := store.Get[*cluster.Credentials](tx.Snapshot, s.ID)
	if encoded == "" && !known {
		return
	}

	had := map[string]string{}
	if known {
		had = have.Auth
	}

	image := imageOf(s)
	next := map[string]string{}
	for _, i := range []string{image, previousImage(s)} {
		if auth := had[cluster.Repository(i)]; auth != "" {
			next[cluster.Repository(i)] = auth
		}
	}

	repository := cluster.Repository(image)
	switch {
	case encoded == emptyAuth:
		delete(next, repository)
	case encoded != "":
		next[repository] = encoded
	case next[repository] == "" && old != nil && cluster.Registry(imageOf(old)) == cluster.Registry(image):
		if auth := had[cluster.Repository(imageOf(old))]; auth != "" {
			next[repository] = auth
		}
	}

	switch {
	case known && len(next) == 0:
		tx.Write(store.Delete(have))
	case known:
		c := have.Clone().(*cluster.Credentials)
		c.Auth = next
		tx.Write(store.PutSpec(c))
	case len(next) > 0:
		tx.Write(store.Create(&cluster.Credentials{ID: s.ID, Auth: next}))
	}
}

func imageOf(s *cluster.Service) string {
	if c := s.Spec.TaskTemplate.ContainerSpec; c != nil {
		return c.Image
	}
	return ""
}

func previousImage(s *cluster.Service) string {
	if p := s.PreviousSpec; p != nil && p.TaskTemplate.ContainerSpec != nil {
		return p.TaskTemplate.ContainerSpec.Image
	}
	return ""
}
