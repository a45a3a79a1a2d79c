package control

import (
	"context"
	"fmt"
	"maps"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/registryauth"
)

// maxAuthSize limits an X-Registry-Auth header, in bytes. A large token needs about a tenth of it.
const maxAuthSize = 64 << 10

// checkAuth rejects an oversized or malformed X-Registry-Auth header.
func checkAuth(encoded string) error {
	if len(encoded) > maxAuthSize {
		return invalidArgument("invalid X-Registry-Auth header: it has %d bytes, at most %d", len(encoded), maxAuthSize)
	}
	if _, err := authconfig.Decode(encoded); err != nil {
		return invalidArgument("invalid X-Registry-Auth header: %s", err)
	}
	return nil
}

// loginsForSpec returns the logins for an image of a spec that is not stored yet. The request's login, if there is one,
// takes the place of the service's in the registry of the container's image. serviceID is "" for a new service.
func loginsForSpec(
	snap *store.Snapshot,
	serviceID string,
	spec *swarm.ServiceSpec,
	image, encoded string,
) []registryauth.Login {
	if encoded == "" || cluster.Registry(image) != cluster.Registry(spec.TaskTemplate.ContainerSpec.Image) {
		encoded, _ = snap.EncodedLogins(serviceID, image)
	}

	logins := registryauth.OfService(encoded, "")
	if l, ok := snap.RegistryLoginFor(spec.Labels[cluster.LabelStack], image); ok {
		logins = append(logins, registryauth.OfSwarm(l.Auth()))
	}

	return logins
}

// storeCredentials updates the credentials with which nodes pull the service's images. Credentials in the request
// apply to the current image. Without any, an image inherits those of the previous image if both are in the same
// registry. Entries that neither the current nor the previous spec uses are dropped. old is nil for a new service.
func storeCredentials(tx *store.Tx, s, old *cluster.Service, encoded string) {
	if cluster.IsSwarmImage(currentImage(s)) || holdsOwnToken(tx.Snapshot, encoded) {
		encoded = "" // a client's login for the team's listener is its token, which no node may get
	}

	stored, exists := store.Get[*cluster.Credentials](tx.Snapshot, s.ID)
	if encoded == "" && !exists {
		return
	}

	oldAuth := map[string]string{}
	if exists {
		oldAuth = stored.Auth
	}

	image := currentImage(s)
	newAuth := map[string]string{}
	for _, img := range []string{image, cluster.ImageOf(s.PreviousSpec)} {
		if auth := oldAuth[cluster.Repository(img)]; auth != "" {
			newAuth[cluster.Repository(img)] = auth
		}
	}

	repository := cluster.Repository(image)
	switch {
	case encoded != "" && !cluster.HasLogin(encoded):
		delete(newAuth, repository)
	case encoded != "":
		newAuth[repository] = encoded
	case newAuth[repository] == "" && old != nil && cluster.Registry(currentImage(old)) == cluster.Registry(image):
		if auth := oldAuth[cluster.Repository(currentImage(old))]; auth != "" {
			newAuth[repository] = auth
		}
	}

	for _, t := range s.Templates() {
		addStepLogins(newAuth, t)
	}

	switch {
	case maps.Equal(newAuth, oldAuth):
	case exists && len(newAuth) == 0:
		tx.Write(store.Delete(stored))
	case exists:
		c := stored.Clone().(*cluster.Credentials)
		c.Auth = newAuth
		tx.Write(store.PutSpec(c))
	default:
		tx.Write(store.Create(&cluster.Credentials{ID: s.ID, Auth: newAuth}))
	}
}

// holdsOwnToken reports whether the password in an X-Registry-Auth header is a bearer of this swarm. An image can name
// the listener in a way that the records do not know, such as by its former host name.
func holdsOwnToken(snap *store.Snapshot, encoded string) bool {
	auth, err := authconfig.Decode(encoded)
	if err != nil {
		return false
	}

	token, err := cluster.ParseToken(auth.Password)
	_, isKnown := store.Get[*cluster.Session](snap, token.SessionID())
	return err == nil && isKnown
}

// addStepLogins lends the login for a template's image to those images of its steps that are in the same registry.
func addStepLogins(auth map[string]string, t *swarm.TaskSpec) {
	for _, image := range cluster.HookImages(t) {
		own := t.ContainerSpec.Image
		login := auth[cluster.Repository(own)]
		if login != "" && cluster.Registry(image) == cluster.Registry(own) && auth[cluster.Repository(image)] == "" {
			auth[cluster.Repository(image)] = login
		}
	}
}

// admitLogin returns the login to store with an update. It drops one that the person in ctx may not give the service,
// and does not refuse it: a deploy sends the client's login for all services of the stack.
func admitLogin(
	ctx context.Context,
	snap *store.Snapshot,
	s, old *cluster.Service,
	encoded string,
) (admitted string, warnings []string) {
	who, isFenced := fencedPerson(ctx)
	if !isFenced || encoded == "" || who.MayChangeLogin(snap, old) {
		return encoded, warnOfErasedLogin(snap, s, encoded)
	}

	return "", []string{fmt.Sprintf(
		"service %s is beyond the operator restrictions, so only an admin can change its registry credentials",
		s.Spec.Name)}
}

// warnOfErasedLogin returns a warning if the request's empty login replaces one that is stored for the image.
func warnOfErasedLogin(snap *store.Snapshot, s *cluster.Service, encoded string) []string {
	stored, ok := store.Get[*cluster.Credentials](snap, s.ID)
	repository := cluster.Repository(currentImage(s))
	if encoded == "" || cluster.HasLogin(encoded) || !ok || !cluster.HasLogin(stored.Auth[repository]) {
		return nil
	}

	return []string{fmt.Sprintf("service %s loses its stored credentials for %s, "+
		"since --with-registry-auth found none: if nodes need credentials, log in and repeat the command",
		s.Spec.Name, repository)}
}

func currentImage(s *cluster.Service) string { return cluster.ImageOf(&s.Spec) }
