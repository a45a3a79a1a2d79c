package roles

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/privilege"
)

// LabelShared opens an object to the operators of other stacks. Only an admin can set it.
const LabelShared = "shoal.shared"

// fence checks an operator's changes to one stack. Its errors name a setting that needs an admin.
type fence struct {
	snap  *store.Snapshot
	stack string
	// pruned is [Person.Pruned].
	pruned []*swarm.ServiceSpec
}

// CheckChange returns a PermissionDenied error unless p may make the change. snap includes the change.
func (p Person) CheckChange(snap *store.Snapshot, e store.Event) error {
	p.Records = func() *store.Snapshot { return snap }
	if preview := findChangedPreview(snap, e); preview != nil {
		return p.checkPreviewChange(snap, e, preview)
	}
	if p.May(Administer, "") {
		return nil
	}

	switch e.Kind {
	case cluster.KindClaim, cluster.KindCredentials, cluster.KindSecretData, cluster.KindAudit, cluster.KindLocks:
		return nil // written along with something that is checked
	case cluster.KindTask:
		if t := cmp.Or(e.New, e.Old).(*cluster.Task); t.IsOneOff() {
			return p.CheckShell(snap, t)
		}
		if isRotatedTask(e) {
			return nil // written along with its service
		}
	case cluster.KindImage:
		return p.checkImageChange(snap, e)
	case cluster.KindPreview:
		return p.CheckPreviewer(cmp.Or(e.New, e.Old).(*cluster.Preview).Parent)
	case cluster.KindFollow:
		return p.checkFollow(e)
	case cluster.KindVariables:
		return p.Check(Deploy, cmp.Or(e.New, e.Old).(*cluster.Variables).Stack)
	case cluster.KindMaintenance:
		return p.Check(Operate, e.ID)
	case cluster.KindSilence:
		_, stack := cluster.SubjectOf(cmp.Or(e.Old, e.New))
		if own := p.onlyStack(); stack == "" && own != "" {
			return denied("%s may silence only stack %s: add --stack %[2]s, or ask an admin for the role operator",
				p.Name, own)
		}
		return p.Check(Operate, stack)
	case cluster.KindService, cluster.KindNetwork, cluster.KindSecret, cluster.KindConfig, cluster.KindStack:
		return p.checkStackChange(snap, e)
	}

	return p.Check(Administer, "")
}

// isRotatedTask reports whether a change gives a task other secrets or configs, and nothing else.
func isRotatedTask(e store.Event) bool {
	old, _ := e.Old.(*cluster.Task)
	t, _ := e.New.(*cluster.Task)
	if old == nil || t == nil || old.Spec.ContainerSpec == nil || t.Spec.ContainerSpec == nil {
		return false
	}

	rest, had := t.Clone().(*cluster.Task), old.Spec.ContainerSpec
	rest.Spec.ContainerSpec.Secrets, rest.Spec.ContainerSpec.Configs = had.Secrets, had.Configs
	return sameEncoding(rest, old)
}

func (p Person) checkStackChange(snap *store.Snapshot, e store.Event) error {
	name, stack := cluster.SubjectOf(cmp.Or(e.Old, e.New))
	if err := p.Check(Deploy, stack); err != nil {
		return err
	}
	if _, to := cluster.SubjectOf(cmp.Or(e.New, e.Old)); to != stack {
		return denied("%s %s: only an admin may move it to another stack", e.Kind, name)
	}

	f := fence{snap: snap, stack: stack, pruned: p.Pruned}
	err := f.checkRecord(e)
	if err == nil && e.Old == nil && e.Kind != cluster.KindStack {
		err = cmp.Or(f.checkNewName(e.New), f.checkNewVersion(e.New))
	}
	if err != nil {
		return denied("%s %s needs an admin: %s", e.Kind, name, err)
	}

	return nil
}

// CheckShell returns a PermissionDenied error unless p may run commands in the task. It checks the task's own spec,
// which may be older than its service's.
func (p Person) CheckShell(snap *store.Snapshot, t *cluster.Task) error {
	stack := t.Labels[cluster.LabelStack]
	if err := p.Check(Deploy, stack); err != nil || p.May(Administer, "") {
		return err
	}

	spec := &swarm.ServiceSpec{Annotations: t.Annotations, TaskTemplate: t.Spec}
	spec.Name = t.ServiceName // a task's annotations have only the service's labels

	f := fence{snap: snap, stack: stack}
	err := cmp.Or(f.checkUnprivileged(privilege.OfTask(t)), f.checkConfined(spec), f.checkRestricted(t),
		f.checkNoJoinedTask(t.ServiceName))

	// A side task has its service's secrets and networks, but not the hooks that may make the service an admin's.
	if s, ok := store.Get[*cluster.Service](snap, t.ServiceID); ok && t.IsSide() {
		inForce, _ := s.InForce()
		err = cmp.Or(err, f.checkUnprivileged(privilege.OfService(&inForce.Spec)), f.checkNotTakenOverSinceStop(s, spec))
	}
	if err != nil {
		return denied("a shell in task %s needs an admin: %s", t.Name(), err)
	}

	return nil
}

// CheckDataChange returns a PermissionDenied error unless p may replace the data in a volume that a service mounts.
// That takes the same rights as changing the service.
func (p Person) CheckDataChange(snap *store.Snapshot, spec *swarm.ServiceSpec, volume string) error {
	stack := spec.Labels[cluster.LabelStack]
	if err := p.Check(Deploy, stack); err != nil || p.May(Administer, "") {
		return err
	}

	if err := (fence{snap: snap, stack: stack}).checkConfined(spec); err != nil {
		return denied("replacing the data in volume %s needs an admin, since service %s mounts it: %s",
			volume, spec.Name, err)
	}
	return nil
}

func (f fence) checkRecord(e store.Event) error {
	switch o := cmp.Or(e.New, e.Old).(type) {
	case *cluster.Service:
		old, _ := e.Old.(*cluster.Service)
		return cmp.Or(f.checkService(specOf(e.Old), specOf(e.New)), f.checkHeld(e),
			f.checkNotTakenOverSinceStop(old, specOf(e.New)))
	case *cluster.Stack:
		return f.checkRollout(e)
	case *cluster.Network:
		return cmp.Or(checkFields(o.Spec), checkUnreserved(o.Spec.Labels), checkNetworkOptions(o))
	case *cluster.Secret:
		old, _ := e.Old.(*cluster.Secret)
		if f.stack == "" { // such as the key of the console, the edge, a zone, a receiver or a backup place
			return errors.New("it belongs to no stack")
		}
		return cmp.Or(checkFields(o.Spec), checkUnreserved(o.Spec.Labels, cmp.Or(old, o).Spec.Labels))
	case *cluster.Config:
		old, _ := e.Old.(*cluster.Config)
		if err := f.checkNotTraefikConfig(cmp.Or(old, o)); err != nil {
			return err
		}
		if e.New != nil && o.Spec.Labels[cluster.LabelRevision] != "" {
			if err := f.checkRevision(o.Spec.Data); err != nil {
				return err
			}
		}
		return cmp.Or(checkFields(o.Spec), checkUnreserved(o.Spec.Labels, cmp.Or(old, o).Spec.Labels))
	}

	return errors.ErrUnsupported
}

func specOf(o cluster.Object) *swarm.ServiceSpec {
	if s, ok := o.(*cluster.Service); ok {
		return &s.Spec
	}
	return nil
}

// checkService checks a creation (old is nil), update or removal (spec is nil). A service that an admin has put
// outside the fence can only be scaled, restarted and run.
func (f fence) checkService(old, spec *swarm.ServiceSpec) error {
	if old != nil && spec != nil && f.sameButForScale(*old, *spec) {
		return nil
	}

	if old != nil {
		if err := f.checkConfined(old); err != nil {
			return err
		}
	}
	if spec == nil {
		return nil
	}
	if err := f.checkConfined(spec); err != nil {
		return err
	}

	return f.checkAdditions(cmp.Or(old, &swarm.ServiceSpec{}), spec)
}

// checkHeld keeps a service outside the fence while a hold or canaries keep such a spec as the previous one. A rotation
// rewrites that spec, new tasks get it, and a failure rolls back to it. Nor may an operator promote such a template.
func (f fence) checkHeld(e store.Event) error {
	old, _ := e.Old.(*cluster.Service)
	s, _ := e.New.(*cluster.Service)
	if old == nil || old.PreviousSpec == nil {
		return nil
	}

	if s != nil && old.AwaitsPromotion() && !s.AwaitsPromotion() {
		if err := f.checkConfined(&old.Spec); err != nil {
			return err
		}
	}

	keepsSame := s != nil && sameEncoding(old.PreviousSpec, s.PreviousSpec)
	switch {
	case keepsSame && s.AwaitsPromotion() && !old.KeepsPrevious(): // it comes into force again
	case old.HookWait == nil && old.Canary == nil, keepsSame && f.sameButForScale(old.Spec, s.Spec):
		return nil
	}

	return f.checkConfined(old.PreviousSpec)
}

// checkRollout keeps an operator's rotation from the specs outside the fence that a rollout may yet give to services. A
// person writes a stack's record in no other way.
func (f fence) checkRollout(e store.Event) error {
	old, _ := e.Old.(*cluster.Stack)
	stack, _ := e.New.(*cluster.Stack)
	if old == nil || stack == nil {
		return errors.ErrUnsupported
	}

	rotated := slices.Collect(stack.Specs())
	for i, spec := range slices.Collect(old.Specs()) {
		if i < len(rotated) && sameEncoding(spec, rotated[i]) {
			continue
		}
		if err := f.checkConfined(spec); err != nil {
			return err
		}
	}
	return nil
}

// sameButForScale also ignores the defaults that a client is shown, since it keeps them in revisions, and those
// that any update gets from the stack's policy.
func (f fence) sameButForScale(a, b swarm.ServiceSpec) bool {
	p := policy.For(f.snap, f.stack)
	a, b = policy.Fill(p, a), policy.Fill(p, b)
	a.TaskTemplate = cluster.WithShownDefaults(a.TaskTemplate)
	b.TaskTemplate = cluster.WithShownDefaults(b.TaskTemplate)
	a.Mode = b.Mode
	a.TaskTemplate.ForceUpdate = b.TaskTemplate.ForceUpdate
	return sameEncoding(a, b)
}

// sameEncoding reports whether a and b are stored alike, which ignores the difference between nil and empty.
func sameEncoding(a, b any) bool {
	x, errX := store.Marshal(a)
	y, errY := store.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// checkRevision refuses a revision that the operator could not deploy, since an admin may roll back to it.
func (f fence) checkRevision(data []byte) error {
	var revision cluster.Revision
	if err := json.Unmarshal(data, &revision); err != nil {
		return fmt.Errorf("label %s on other data than a revision", cluster.LabelRevision)
	}

	if revision.Variables != nil { // it would vouch for the files
		return errors.New("a revision with variables, which only a deploy can make")
	}

	for name, spec := range revision.Services {
		current, ok := f.snap.ServiceByName(name)
		if !ok || !f.owns(current.Spec.Labels) || !f.owns(spec.Labels) || spec.Name != name {
			return fmt.Errorf("a revision with service %q, which is not in the stack", name)
		}

		for i, a := range spec.TaskTemplate.Networks {
			if n, ok := f.snap.NetworkByName(a.Target); ok {
				spec.TaskTemplate.Networks[i].Target = n.ID
			}
		}
		if err := f.checkService(&current.Spec, &spec); err != nil {
			return err
		}
	}

	return nil
}

// checkNewName keeps an operator from creating what another stack would then use by name.
func (f fence) checkNewName(o cluster.Object) error {
	name, _ := cluster.SubjectOf(o)
	switch o := o.(type) {
	case *cluster.Secret:
		if o.Number > 1 {
			return nil
		}
	case *cluster.Config:
		if o.Number > 1 || name == f.stack+".revision."+o.Spec.Labels[cluster.LabelRevision] {
			return nil
		}
	}

	return f.checkPrefix(name)
}

// checkPrefix returns an error unless the name is in the stack's namespace. shop_eu_db is not in that of shop while
// there is a stack shop_eu.
func (f fence) checkPrefix(name string) error {
	if f.stack == "" || !strings.HasPrefix(name, f.stack+"_") {
		return fmt.Errorf("the name %q does not start with %s_", name, cmp.Or(f.stack, "STACK"))
	}

	for other := range f.otherServices {
		if _, stack := other.Subject(); len(stack) > len(f.stack) && strings.HasPrefix(name, stack+"_") {
			return fmt.Errorf("the name %q belongs to another stack", name)
		}
	}
	for p := range store.List[*cluster.Preview](f.snap) {
		if p.ID != f.stack && strings.HasPrefix(name, p.ID+"_") {
			return fmt.Errorf("the name %q belongs to a preview", name)
		}
	}

	return nil
}

// otherServices yields the services outside the stack.
func (f fence) otherServices(yield func(*cluster.Service) bool) {
	for s := range store.List[*cluster.Service](f.snap) {
		if s.Spec.Labels[cluster.LabelStack] != f.stack && !yield(s) {
			return
		}
	}
}

// owns reports whether the labels are those of an object of the stack. Objects without a stack, such as the
// console's own secrets, have no owner.
func (f fence) owns(labels map[string]string) bool {
	return f.stack != "" && labels[cluster.LabelStack] == f.stack
}

// IsShared reports whether the labels open their object to other stacks.
func IsShared(labels map[string]string) bool {
	value, ok := labels[LabelShared]
	on, _ := strconv.ParseBool(value)
	return on || ok && value == ""
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
