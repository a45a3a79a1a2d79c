package roles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/previewpolicy"
)

// WithRecords gives the person in ctx, if there is one, these [Person.Records].
func WithRecords(ctx context.Context, records func() *store.Snapshot) context.Context {
	p, ok := PersonFrom(ctx)
	if !ok {
		return ctx
	}

	p.Records = records
	return WithPerson(ctx, p)
}

func (p Person) snapshot() *store.Snapshot {
	if p.Records == nil {
		return nil
	}
	return p.Records()
}

// roleIn returns the role that a grant gives in a stack, or "". In a preview that is the role for its parent, whatever
// pattern its own name matches.
func roleIn(g cluster.Grant, stack string, preview *cluster.Preview) cluster.Role {
	switch {
	case preview != nil && string(g) == string(g.Role())+":"+stack: // an admin has named this very one
		return g.Role()
	case preview == nil && !g.Covers(stack), preview != nil && !g.Covers(preview.Parent):
		return ""
	case preview != nil && g.Role() == cluster.RolePreviewer:
		return cluster.RoleOperator
	}
	return g.Role()
}

// CheckPreviewer returns a PermissionDenied error unless p may make previews of the stack.
func (p Person) CheckPreviewer(parent string) error {
	if slices.ContainsFunc(p.Grants, func(g cluster.Grant) bool {
		return slices.Contains(Deploy.allowedTo(), roleIn(g, "", &cluster.Preview{Parent: parent}))
	}) {
		return nil
	}
	return denied("%s may not change the previews of stack %s: ask an admin for the role %s:%[2]s",
		p.Name, parent, cluster.RolePreviewer)
}

// Previews returns the stacks of the previews to which p may do the action, and those of the others.
func (p Person) Previews(a Action) (allowed, others []string) {
	snap := p.snapshot()
	if snap == nil {
		return nil, nil
	}

	for preview := range store.List[*cluster.Preview](snap) {
		if p.May(a, preview.ID) {
			allowed = append(allowed, preview.ID)
		} else {
			others = append(others, preview.ID)
		}
	}
	return allowed, others
}

// findChangedPreview returns the preview whose service, network, secret or config an event changes, or nil.
func findChangedPreview(snap *store.Snapshot, e store.Event) *cluster.Preview {
	switch e.Kind {
	case cluster.KindService, cluster.KindNetwork, cluster.KindSecret, cluster.KindConfig:
		if e.Old != nil || e.New != nil {
			return cmp.Or(snap.PreviewOf(cmp.Or(e.Old, e.New)), snap.PreviewOf(cmp.Or(e.New, e.Old)))
		}
	}
	return nil
}

// checkPreviewChange applies a preview's fence, which is narrower than a stack's, and holds for admins too.
func (p Person) checkPreviewChange(snap *store.Snapshot, e store.Event, preview *cluster.Preview) error {
	if err := p.Check(Deploy, preview.ID); err != nil || e.New == nil {
		return err
	}

	name, from := cluster.SubjectOf(cmp.Or(e.Old, e.New))
	_, to := cluster.SubjectOf(e.New)
	f := fence{snap: snap, stack: preview.ID}

	var err error
	switch {
	case from != to:
		err = errors.New("a move to or from another stack")
	case preview.State != cluster.PreviewReady:
		return denied("preview %s is not ready, but %s: see 'shoal stack previews %s'",
			preview.ID, preview.State, preview.Parent)
	case e.Kind == cluster.KindSecret:
		err = fmt.Errorf("a value that no admin has named with 'shoal stack previews %s --secret'", preview.Parent)
	case e.Kind == cluster.KindService: // no admin has allowed what it had before
		err = cmp.Or(f.checkService(nil, specOf(e.New)), checkPreviewService(preview, specOf(e.New)),
			previewpolicy.CheckService(snap, preview, specOf(e.Old), specOf(e.New)))
		if err != nil {
			err = fmt.Errorf("%w\nTo change a service only in previews, use compose.preview.yaml", err)
		}
	default:
		err = f.checkRecord(e)
	}
	if err == nil && e.Old == nil {
		err = cmp.Or(f.checkNewName(e.New), f.checkNewVersion(e.New))
	}

	if err != nil {
		return denied("%s %s is not allowed in a preview: %s", e.Kind, name, err)
	}
	return nil
}

func checkPreviewService(preview *cluster.Preview, spec *swarm.ServiceSpec) error {
	if cluster.FollowsTag(spec) {
		return fmt.Errorf("the label %s", cluster.LabelImageCheck)
	}
	for _, m := range containerOf(spec).Mounts {
		if len(cluster.SettingLabels(m)) > 0 {
			return fmt.Errorf("replicas or backups of volume %q", m.Source)
		}
	}

	// The names of load balancers and middlewares count in the whole swarm, also for what is deployed later.
	defs, _ := labels.Claimed(spec.Labels) // checkRoutes refuses invalid ones
	names := slices.Concat(sortedKeys(defs.Services), sortedKeys(defs.Middlewares))
	for _, name := range sortedKeys(defs.Routers) {
		names = append(names, defs.Routers[name].Service)
		for _, host := range defs.Routers[name].Hosts {
			if !preview.OwnsHost(host) {
				return fmt.Errorf("the host name %s, which is not the preview's", host)
			}
		}
	}

	for _, name := range names {
		isOfSite := strings.Contains(name, ".") && defs.Services[name] != nil // see [labels.HTTP]
		if name != "" && name != labels.NoService && !isOfSite && !strings.HasPrefix(name, preview.ID+"_") {
			return fmt.Errorf("the name %q in its routes, which does not start with %s_", name, preview.ID)
		}
	}
	return nil
}

// isSharedWith reports whether the stack may use another's object. For a preview the rules must name it too.
func (f fence) isSharedWith(name string, objectLabels map[string]string) bool {
	p := f.snap.Preview(f.stack)
	return IsShared(objectLabels) && (p == nil || slices.Contains(f.snap.PreviewRules(p.Parent).Shared, name))
}

// isLentTo reports whether a stack is a preview that may run an image of its parent: one that was pushed for it, or
// that it runs and no stack has. A build or a copy of files may hold the parent's secrets.
func isLentTo(snap *store.Snapshot, img *cluster.Image, stack string) bool {
	p := snap.Preview(stack)
	if p == nil {
		return false
	}

	runs := func(s *cluster.Service) bool {
		own, ok := snap.ImageByRef(cluster.ImageOf(&s.Spec))
		return ok && own.ID == img.ID
	}
	return img.Pushed && img.BelongsTo(p.Parent) ||
		img.Stack == "" && slices.ContainsFunc(snap.StackServices(p.Parent), runs)
}
