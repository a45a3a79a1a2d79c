// Package previews opens and removes previews, which are short-lived stacks beside a parent stack.
//
// [Controller.OpenPreview] writes a preview's record. [Controller.RunPreviews] has its data copied and scrubbed, and
// removes the preview when its time is over. In between, it is deployed like any stack, within the limits of package
// previewpolicy.
package previews

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
)

// rehearsalTTL ends a rehearsal whose client has gone. One that waits renews it.
const rehearsalTTL = 15 * time.Minute

// Controller serves the requests about previews, and runs the leader's job for them.
type Controller struct{ control *control.Control }

// New returns a Controller that works on the cluster state of c.
func New(c *control.Control) *Controller { return &Controller{c} }

// PreviewRules returns the rules for a stack's previews.
func (c *Controller) PreviewRules(ctx context.Context, parent string) (*cluster.PreviewSpec, error) {
	snap, err := c.control.Snapshot(ctx)
	if err := cmp.Or(roles.Require(ctx, roles.Administer, ""), err); err != nil {
		return nil, err
	}

	rules, err := findPreviewRules(snap, parent)
	if err != nil {
		return nil, err
	}
	return new(fixVolumes(snap, parent, rules.Spec)), nil
}

func findPreviewRules(snap *store.Snapshot, parent string) (*cluster.PreviewRules, error) {
	rules, ok := store.Get[*cluster.PreviewRules](snap, parent)
	if !ok {
		return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf(
			"previews of stack %.70s are off: an admin turns them on with --domain or --scrub of "+
				"'shoal stack previews %.70[1]s'", parent))
	}
	return rules, nil
}

// SetPreviewRules allows previews of a stack, or replaces their rules.
func (c *Controller) SetPreviewRules(ctx context.Context, parent string, spec cluster.PreviewSpec) error {
	if err := cmp.Or(roles.Require(ctx, roles.Administer, ""), spec.Normalize(parent)); err != nil {
		return err
	}

	var named []string
	for _, name := range spec.Copy {
		named = strlist.AddSorted(named, preview.ShortVolumeName(parent, name))
	}
	spec.Copy = named

	return c.control.Write(ctx, func(tx *store.Tx) error {
		spec := fixVolumes(tx.Snapshot, parent, spec)
		if err := settleSignIn(tx, parent, &spec); err != nil {
			return err
		}
		if err := checkPreviewRules(tx.Snapshot, parent, spec); err != nil {
			return err
		}

		if old, ok := store.Get[*cluster.PreviewRules](tx.Snapshot, parent); ok {
			tx.Write(store.PutSpec(&cluster.PreviewRules{ID: parent, Meta: old.Meta, Spec: spec}))
		} else {
			tx.Write(store.Create(&cluster.PreviewRules{ID: parent, Spec: spec}))
		}

		return nil
	})
}

// settleSignIn gives new rules the stored choice of the team's sign-in, unless they make one.
func settleSignIn(tx *store.Tx, parent string, spec *cluster.PreviewSpec) error {
	old := tx.PreviewRules(parent)
	spec.SignIn = cmp.Or(spec.SignIn, old.SignIn)
	switch {
	case !spec.RequiresSignIn():
		return nil
	case len(spec.Logins) > 0:
		return apierr.Invalid("previews have one kind of login: give --sign-in or --login, not both")
	case old.RequiresSignIn():
		return nil
	case tx.Console() == nil:
		return apierr.Refusal("--sign-in needs the team's console: run 'shoal console serve --host NAME' first")
	}
	return nil
}

func checkPreviewRules(snap *store.Snapshot, parent string, spec cluster.PreviewSpec) error {
	for other := range store.List[*cluster.PreviewRules](snap) {
		if other.ID != parent && spec.Domain != "" && other.Spec.Domain == spec.Domain {
			return apierr.Invalid("the previews of stack %s have the domain %s: give another", other.ID, spec.Domain)
		}
	}

	for _, name := range slices.Sorted(maps.Values(spec.Secrets)) {
		if _, err := readNamedSecret(snap, parent, name); err != nil {
			return err
		}
	}

	for _, p := range snap.PreviewsOf(parent) {
		if p.HasData() && p.KeepsVolumes() && len(spec.Scrub) == 0 {
			return apierr.Refusal("preview %s has data, for which --scrub must stay: remove it first", p.ID)
		}
	}

	if _, err := findScrubbed(snap, parent, spec); err != nil {
		return err
	}
	return checkCopiedVolumes(snap, parent, spec)
}

// RemovePreviewRules ends a stack's previews, and allows no more.
func (c *Controller) RemovePreviewRules(ctx context.Context, parent string) error {
	return c.control.Write(ctx, func(tx *store.Tx) error {
		rules, err := findPreviewRules(tx.Snapshot, parent)
		if err := cmp.Or(roles.Require(ctx, roles.Administer, ""), err); err != nil {
			return err
		}

		tx.Write(store.Delete(rules))
		DropBranches(tx, parent)
		for _, p := range tx.PreviewsOf(parent) {
			PutPreviewState(tx, p, cluster.PreviewEnding, "")
		}
		return nil
	})
}

// PutPreviewState writes a preview with another state. It does nothing if the preview has that state already.
func PutPreviewState(tx *store.Tx, old *cluster.Preview, state cluster.PreviewState, problem string) {
	if p := cluster.ShallowCopy(old); p.State != state {
		p.State, p.Problem = state, problem
		tx.Write(store.PutSpec(p))
	}
}

// Previews lists the previews that the person in ctx sees.
func (c *Controller) Previews(ctx context.Context) ([]shoalapi.Preview, error) {
	snap, err := c.control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}

	all := []shoalapi.Preview{}
	for p := range visible.List[*cluster.Preview](visible.To(ctx), snap) {
		all = append(all, Describe(visible.To(ctx), snap, p))
	}
	return all, nil
}

// Preview describes the preview with that stack.
func (c *Controller) Preview(ctx context.Context, stack string) (*shoalapi.Preview, error) {
	snap, err := c.control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}

	p, ok := visible.Get[*cluster.Preview](visible.To(ctx), snap, stack)
	if !ok {
		return nil, apierr.NotFound("preview", stack)
	}
	return new(Describe(visible.To(ctx), snap, p)), nil
}

// Describe returns what a person gets of a preview that they see.
func Describe(view visible.View, snap *store.Snapshot, p *cluster.Preview) shoalapi.Preview {
	out := shoalapi.Preview{
		Preview: *p,
		Status:  judgePreview(snap, p),
		EndsAt:  p.UpdatedAt.Add(p.Left),
		Shared:  snap.PreviewRules(p.Parent).Shared,
	}
	if allowed := policy.For(snap, p.ID); allowed != nil {
		out.Egress = allowed.Egress
	}

	if p.Domain != "" {
		out.Login, out.Public = snap.PreviewLogin(p), snap.PublicServices(p)
	}
	if out.Login == cluster.PreviewPassword {
		out.Password = p.Password()
	}

	out.Unscrubbed, out.Warnings = ListUnscrubbed(snap, p), listPreviewWarnings(snap, p)
	for _, s := range snap.StackServices(p.Parent) {
		out.ParentHosts = strlist.AddSorted(out.ParentHosts, preview.HostsOf(&s.Spec)...)
	}

	for _, s := range snap.StackServices(p.ID) {
		defs, _ := labels.Claimed(s.Spec.Labels)
		for _, r := range defs.Routers {
			scheme := "http://"
			if r.HTTPS {
				scheme = "https://"
			}
			for _, host := range r.Hosts {
				out.URLs = strlist.AddSorted(out.URLs, scheme+host)
			}
		}
	}

	if p.State == cluster.PreviewFailed {
		_, out.FailedTask, _ = judgeScrubs(snap, p)
	}
	if !view.SeesValues(p.ID) {
		return visible.Public(view, out)
	}
	return out
}

func judgePreview(snap *store.Snapshot, p *cluster.Preview) string {
	f, follows := store.Get[*cluster.Follow](snap, p.ID)
	stack, isDeployed := store.Get[*cluster.Stack](snap, p.ID)
	switch {
	case p.State != cluster.PreviewReady:
		return string(p.State)
	case follows && f.Status.Tried.State != cluster.FollowDeployed:
		return cmp.Or(string(f.Status.Tried.State), "waiting")
	case isDeployed:
		return string(stack.Latest().State)
	}
	return "empty"
}

// OpenPreview makes a preview, which [Controller.RunPreviews] then gives its data, or renews the time of one that
// exists.
func (c *Controller) OpenPreview(ctx context.Context, r shoalapi.PreviewRequest) (*shoalapi.Preview, error) {
	if who, ok := roles.PersonFrom(ctx); ok {
		if err := who.CheckPreviewer(r.Parent); err != nil {
			return nil, err
		}
	}

	err := c.control.InOneGroup(ctx, func(ctx context.Context, d control.Draft) error {
		return Open(ctx, d, r, "")
	})
	if err != nil {
		return nil, err
	}
	return c.Preview(ctx, cluster.PreviewStack(r.Parent, r.Name))
}

// Open writes nothing if it refuses the request.
func Open(ctx context.Context, d control.Draft, r shoalapi.PreviewRequest, branch string) error {
	snap := d.State()
	rules, err := findPreviewRules(snap, r.Parent)
	if err := cmp.Or(err, cluster.CheckPreviewName(r.Name)); err != nil {
		return err
	}

	p := newPreview(snap, r, branch)
	switch old := snap.Preview(p.ID); {
	case old == nil:
		err = cmp.Or(checkNameUnused(snap, p.ID), checkPreviewRoom(snap, rules, r.IsRehearsal))
	case old.State == cluster.PreviewEnding:
		err = errdefs.ErrConflict.WithMessage("preview " + p.ID + " is being removed: try again when it is gone")
	case old.State == cluster.PreviewFailed: // it begins anew
		p.Meta = old.Meta
	case (r.WithData || r.IsRehearsal) && !old.HasData():
		err = apierr.Refusal("preview %s has begun without data: remove it first, with 'shoal stack rm %[1]s'", p.ID)
	default:
		Renew(d, old)
		return nil
	}
	if err := cmp.Or(err, CheckAllowed(snap, r)); err != nil {
		return err
	}

	var copies []*cluster.Volume
	if r.WithData || r.IsRehearsal {
		copies, err = planCopies(snap, p, d.Now())
		if err != nil {
			return err
		}
	}

	if d.Manager.IsFork() { // a dry run copies nothing, and goes on to the services
		p.State, copies = cluster.PreviewReady, nil
	}

	rules = cluster.ShallowCopy(rules)
	rules.Spec = fixVolumes(snap, r.Parent, rules.Spec)
	d.Put(func(tx *store.Tx) {
		tx.Write(store.PutSpec(rules)) // so that two requests cannot both get the last free preview
		for _, v := range copies {
			tx.Write(store.Create(v))
		}
	})
	if err := removeServices(roles.WithoutPerson(ctx), d, listScrubs(snap, p)); err != nil {
		return err
	}

	return d.Manager.Update(ctx, func(tx *store.Tx) error {
		tx.Write(store.PutSpec(p))
		return nil
	})
}

func newPreview(snap *store.Snapshot, r shoalapi.PreviewRequest, branch string) *cluster.Preview {
	rules := snap.PreviewRules(r.Parent)
	p := &cluster.Preview{
		ID:     cluster.PreviewStack(r.Parent, r.Name),
		Parent: r.Parent,
		Name:   r.Name,
		Domain: rules.Domain,
		Branch: branch,
		Mark:   cluster.NewID(),
		State:  cluster.PreviewReady,
		Left:   rules.TTL,
	}

	if f, ok := store.Get[*cluster.Follow](snap, p.ID); ok {
		p.Branch = f.Branch()
	}
	if r.IsRehearsal {
		p.Domain, p.Left = "", rehearsalTTL
	}
	return p
}

// Renew gives a preview its whole time again. The write also conflicts with the preview's end.
func Renew(d control.Draft, old *cluster.Preview) {
	p := cluster.ShallowCopy(old)
	p.Left = d.State().PreviewRules(p.Parent).TTL
	if p.Domain == "" {
		p.Left = rehearsalTTL
	}

	d.Apply(store.PutSpec(p))
}

// CheckAllowed returns an error unless the rules allow this kind of preview.
func CheckAllowed(snap *store.Snapshot, r shoalapi.PreviewRequest) error {
	lacks := func(what, flag string) error {
		return apierr.Refusal("%s needs an admin's 'shoal stack previews %s %s'", what, r.Parent, flag)
	}

	switch rules := snap.PreviewRules(r.Parent); {
	case (r.WithData || r.IsRehearsal) && len(rules.Scrub) == 0:
		return lacks("a copy of the data", "--scrub SERVICE=FILE")
	case r.IsRehearsal:
	case rules.Domain == "":
		return lacks("a preview", "--domain DOMAIN")
	}
	return nil
}

// checkNameUnused refuses to make a preview of what a stack has or has left, which would be deleted with it.
func checkNameUnused(snap *store.Snapshot, stack string) error {
	for _, kind := range []cluster.Kind{
		cluster.KindService, cluster.KindNetwork, cluster.KindSecret, cluster.KindConfig, cluster.KindVolume,
		cluster.KindFollow, cluster.KindVariables, cluster.KindMaintenance, cluster.KindStack,
	} {
		for o := range snap.OfKind(kind) {
			if f, ok := o.(*cluster.Follow); ok && f.PreviewOf != "" {
				continue
			}
			if name, of := cluster.SubjectOf(o); of == stack || strings.HasPrefix(name, stack+"_") {
				return errdefs.ErrAlreadyExists.WithMessage(fmt.Sprintf(
					"there is a stack %s, or a %s of it, and it is no preview: choose another name", stack, kind))
			}
		}
	}
	return nil
}

func checkPreviewRoom(snap *store.Snapshot, rules *cluster.PreviewRules, isRehearsal bool) error {
	limit := rules.Spec.Max
	if isRehearsal { // branches must not hold up a release
		limit++
	}

	isEnding := func(p *cluster.Preview) bool { return p.State == cluster.PreviewEnding }
	all := snap.PreviewsOf(rules.ID)

	// Previews that are being removed do not count against the limit. But they have a bound too, because a long
	// stop_grace_period could otherwise pile them up.
	if len(all) < 2*limit && len(slices.DeleteFunc(all, isEnding)) < limit {
		return nil
	}
	return apierr.Refusal("stack %s may have %s at a time: remove one of those in 'shoal stack previews %[1]s', "+
		"or ask an admin for a higher --max", rules.ID, text.Count(rules.Spec.Max, "preview"))
}

// EndPreview makes the leader remove a preview, with its volumes.
func (c *Controller) EndPreview(ctx context.Context, stack string) error {
	return c.control.Write(ctx, func(tx *store.Tx) error {
		p, ok := visible.Get[*cluster.Preview](visible.To(ctx), tx.Snapshot, stack)
		if !ok {
			return apierr.NotFound("preview", stack)
		}

		PutPreviewState(tx, p, cluster.PreviewEnding, "")
		return nil
	})
}

// StoreSecrets gives a preview those of its own secrets that a spec names. No value comes from a client.
func StoreSecrets(ctx context.Context, d control.Draft, p *cluster.Preview, spec *swarm.ServiceSpec) error {
	named := d.State().PreviewRules(p.Parent).Secrets
	for _, r := range history.FileReferences(spec) {
		old, exists := d.State().SecretByName(r.Name)
		source := cmp.Or(named[p.ShortName(r.Name)], named[p.Parent+"_"+p.ShortName(r.Name)])
		switch {
		case r.Kind != "secret", r.Name != p.OwnName(r.Name):
			continue
		case exists && (source == "" || old.Spec.Labels[cluster.LabelStack] != p.ID):
			continue
		}

		secret := swarm.SecretSpec{Data: []byte(cluster.GenerateValue())}
		secret.Name, secret.Labels = r.Name, map[string]string{cluster.LabelStack: p.ID}

		var err error
		if source != "" {
			secret.Data, err = readNamedSecret(d.State(), p.Parent, source)
		}
		if err == nil {
			err = storeSecret(roles.WithoutPerson(ctx), d, secret)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// storeSecret creates a secret, or gives an existing one the value of spec.
func storeSecret(ctx context.Context, d control.Draft, spec swarm.SecretSpec) (err error) {
	action := "create"
	if old, exists := d.State().SecretByName(spec.Name); exists {
		action, err = "update", d.UpdateSecret(ctx, old.ID, old.Version.Index, spec)
	} else {
		_, err = d.CreateSecret(ctx, spec)
	}

	if err != nil {
		return fmt.Errorf("failed to %s secret %s: %w", action, spec.Name, err)
	}
	return nil
}

// readNamedSecret returns the value of a secret that the rules give to previews.
func readNamedSecret(snap *store.Snapshot, parent, name string) ([]byte, error) {
	s, ok := snap.SecretByName(name)
	if !ok {
		return nil, apierr.Invalid("there is no secret %.70q for the previews of stack %s: create it", name, parent)
	}

	data, ok := store.Get[*cluster.SecretData](snap, s.ID)
	if _, stack := s.Subject(); !ok || stack != "" {
		return nil, apierr.Invalid("secret %s belongs to a stack or a driver: create another for previews", name)
	}
	return data.Data, nil
}
