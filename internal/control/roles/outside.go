package roles

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// A service outside the fence also changes when a name in it comes to mean something else. These checks keep an
// operator from bringing that about.

// checkInside returns an error if a service's spec, or the one in force, is outside the fence of its own stack.
func checkInside(snap *store.Snapshot, s *cluster.Service) error {
	f := fence{snap: snap, stack: s.Spec.Labels[cluster.LabelStack]}
	inForce, _ := s.InForce()
	return cmp.Or(f.checkConfined(&s.Spec), f.checkConfined(&inForce.Spec))
}

// MayChangeLogin reports whether p may replace or erase a service's registry login. One outside the fence would no
// longer start, or would pull with another account.
func (p Person) MayChangeLogin(snap *store.Snapshot, s *cluster.Service) bool {
	return p.May(Administer, "") || p.May(Deploy, s.Spec.Labels[cluster.LabelStack]) && checkInside(snap, s) == nil
}

// isTakenOutside reports whether a service outside the fence would get a tag's next image without an admin's doing.
func isTakenOutside(snap *store.Snapshot, tag string) bool {
	for s := range store.List[*cluster.Service](snap) {
		if takesTag(snap, s, tag) && checkInside(snap, s) != nil {
			return true
		}
	}
	return false
}

// takesTag reports whether a service follows a tag, has it without a digest, or has it from a repository that is
// deployed as an admin.
func takesTag(snap *store.Snapshot, s *cluster.Service, tag string) bool {
	if check, _ := cluster.TagCheckOf(&s.Spec); check != nil && check.Tag == tag && !check.OnlyNotifies {
		return true
	}

	follow, followsGit := store.Get[*cluster.Follow](snap, s.Spec.Labels[cluster.LabelStack])
	for _, t := range s.Templates() {
		for ref := range cluster.ImageRefs(t) {
			named, digest := cluster.SplitDigest(ref)
			if named == tag && (digest == "" || followsGit && follow.Spec.Unfenced) {
				return true
			}
		}
	}
	return false
}

// checkNewVersion refuses a secret or config whose name a service outside the fence has. Its next deploy would take it.
func (f fence) checkNewVersion(o cluster.Object) error {
	for s := range store.List[*cluster.Service](f.snap) {
		if !slices.ContainsFunc(s.Templates(), func(t *swarm.TaskSpec) bool { return namesFile(t, o) }) {
			continue
		}
		if !f.owns(s.Spec.Labels) {
			return errors.New("a new version would change another stack's service too")
		}
		if err := checkInside(f.snap, s); err != nil {
			return fmt.Errorf("service %s uses it, and is beyond the operator restrictions: %w", s.Spec.Name, err)
		}
	}
	return nil
}

// namesFile reports whether a template has a secret or config by the name of o.
func namesFile(t *swarm.TaskSpec, o cluster.Object) bool {
	c := cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{})
	name, _ := cluster.SubjectOf(o)
	switch o.(type) {
	case *cluster.Secret:
		return slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool { return r.SecretName == name })
	case *cluster.Config:
		return slices.ContainsFunc(c.Configs, func(r *swarm.ConfigReference) bool { return r.ConfigName == name })
	}
	return false
}
