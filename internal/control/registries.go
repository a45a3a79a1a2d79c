package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/registryauth"
)

// loginCatchUpTimeout bounds how long a registry's refusal waits for the swarm's newest logins.
const loginCatchUpTimeout = 2 * time.Second

// Registries is the part of [engine.Registries] with which a manager looks up tags and tries logins.
type Registries interface {
	Distribution(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error)
	Resolve(ctx context.Context, ref string, auth *registry.AuthConfig) (digest.Digest, error)
	Manifests(ctx context.Context, ref string, auth *registry.AuthConfig) ([]ocispec.Descriptor, error)
	DeclaredVolumes(ctx context.Context, ref string, auth *registry.AuthConfig) ([]string, error)
	Login(ctx context.Context, auth *registry.AuthConfig) (token string, err error)
}

// resolveImage returns an image's digest, by a HEAD request for each login that it tries. After the status 429 its
// error is an [*engine.RateLimitError].
func (c *Control) resolveImage(ctx context.Context, image string, logins []registryauth.Login) (digest.Digest, error) {
	var found digest.Digest
	err := c.Helpers.Try(ctx, image, logins, func(auth *registry.AuthConfig) (err error) {
		ctx, cancel := context.WithTimeout(ctx, registryTimeout)
		defer cancel()

		found, err = c.images.Resolve(ctx, image, auth)
		return err
	})
	return found, err
}

// TryLogins calls use as [registryauth.Helpers.Try] does, for a request that names an image but no service. After the
// request's own login, which may be nil, come those of the swarm that are for a stack which its author may deploy. It
// also works on a node that is no manager.
func (c *Control) TryLogins(
	ctx context.Context,
	image string,
	own *registry.AuthConfig,
	use func(*registry.AuthConfig) error,
) error {
	m := c.manager.Load()
	if m == nil {
		return c.Helpers.Try(ctx, image, registryauth.OfRequest(own), use)
	}

	known := m.Store.Snapshot().RegistryLogins(image) // without a read barrier, since a pull needs no leader
	err := c.Helpers.Try(ctx, image, loginsOfRequest(ctx, own, known), use)
	if !registryauth.IsRefusal(err) {
		return err
	}

	// A follower may not have heard yet of a login that it has just passed on to the leader.
	barrierCtx, cancel := context.WithTimeout(ctx, loginCatchUpTimeout)
	defer cancel()

	_ = m.ReadBarrier(barrierCtx) // without a leader the refusal stands
	if current := m.Store.Snapshot().RegistryLogins(image); !slices.Equal(current, known) {
		return c.Helpers.Try(ctx, image, loginsOfRequest(ctx, own, current), use)
	}
	return err
}

// loginsOfRequest returns a request's own login, and then those of the swarm's that its author may use.
func loginsOfRequest(
	ctx context.Context,
	own *registry.AuthConfig,
	ofSwarm []*cluster.RegistryLogin,
) []registryauth.Login {
	logins := registryauth.OfRequest(own)
	who, isKnown := roles.PersonFrom(ctx)
	for _, l := range ofSwarm {
		if !isKnown || mayUseLogin(who, l.Spec) {
			logins = append(logins, registryauth.OfSwarm(l.Auth()))
		}
	}
	return logins
}

// mayUseLogin reports whether there can be a stack that the person may preview and the login covers. If there is one,
// then one of the two patterns names it, without its star.
func mayUseLogin(who roles.Person, l cluster.RegistryLoginSpec) bool {
	for _, pattern := range append(who.StackPatterns(), l.Stack) {
		stack := strings.TrimSuffix(pattern, "*")
		if l.CoversStack(stack) && who.CheckPreviewer(stack) == nil {
			return true
		}
	}
	return false
}

// checkOthersImages keeps an operator from naming an image that the swarm pulls with another stack's login, unless the
// registry serves it to the operator's service too. A task would start from the copy on its node, whoever brought it.
// ref names the service that is updated, or is "".
func (c *Control) checkOthersImages(
	ctx context.Context,
	snap *store.Snapshot,
	ref string,
	spec *swarm.ServiceSpec,
	encodedAuth string,
) error {
	stack := spec.Labels[cluster.LabelStack]
	who, isFenced := fencedPerson(ctx)
	if !isFenced || snap.Count(cluster.KindRegistryLogin) == 0 || !who.May(roles.Deploy, stack) {
		return nil // the transaction refuses whoever may not deploy
	}

	old := &cluster.Service{}
	s, err := findVisible(ctx, snap, "service", ref, serviceName)
	if err == nil && s.Spec.Labels[cluster.LabelStack] == stack {
		old = s
	}

	checked := slices.Collect(cluster.ImageRefs(&old.Spec.TaskTemplate))
	for image := range cluster.ImageRefs(&spec.TaskTemplate) {
		if slices.Contains(checked, image) || !hasOthersLogin(snap, stack, image) {
			continue
		}

		checked = append(checked, image)
		_, err := c.resolveImage(ctx, image, loginsForSpec(snap, old.ID, spec, image, encodedAuth))
		switch {
		case registryauth.IsRefusal(err):
			return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf("pull access denied for %s: check the image's "+
				"name, log in, or ask an admin for 'shoal registry login --stack %s'", image, stack))
		case err != nil:
			return refusal("service %s may use %s only once its registry serves it: %s", spec.Name, image, err)
		}
	}

	return nil
}

// CheckDebugImage returns an error unless the person in ctx may run the image beside the task: as they could in its
// service, with the logins that it has.
func (c *Control) CheckDebugImage(ctx context.Context, snap *store.Snapshot, t *cluster.Task, image string) error {
	who, _ := roles.PersonFrom(ctx)
	if err := who.CheckDebugImage(snap, t, image); err != nil {
		return err
	}

	spec := &swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: t.ServiceName, Labels: t.Labels},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}},
	}
	return c.checkOthersImages(ctx, snap, t.ServiceID, spec, "")
}

// hasOthersLogin reports whether the swarm has a login for the image that is closer to it than any of the stack.
func hasOthersLogin(snap *store.Snapshot, stack, image string) bool {
	all := snap.RegistryLogins(image)
	own, ok := snap.RegistryLoginFor(stack, image)
	return len(all) > 0 && (!ok || own.Spec.Prefix != all[0].Spec.Prefix)
}
