package previews

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/reconcile/hooks"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/volume/homes"
)

// findScrubbed returns the parent's services that have a scrub script, as their replicas run, by short name.
func findScrubbed(snap *store.Snapshot, parent string, rules cluster.PreviewSpec) (map[string]*cluster.Service, error) {
	found := map[string]*cluster.Service{}
	for _, name := range slices.Sorted(maps.Keys(rules.Scrub)) {
		s, ok := snap.StackService(parent, parent+"_"+name)
		if ok {
			found[name], ok = s.InForce()
		}
		if !ok || !homes.HasVolumes(&found[name].Spec.TaskTemplate) {
			return nil, apierr.Refusal("stack %s runs no service %.70q with a volume: deploy it, or change --scrub",
				parent, name)
		}
	}

	// A misspelled name would let the data through that it was to keep back.
	for _, name := range rules.Empty {
		isMounted := func(s *cluster.Service) bool {
			names := homes.Names(homes.NextTask(s, 1))
			return slices.Contains(names, name) || slices.Contains(names, parent+"_"+name)
		}
		if !slices.ContainsFunc(snap.StackServices(parent), isMounted) {
			return nil, apierr.Refusal("stack %s mounts no volume %.70q: deploy it, or change --empty", parent, name)
		}
	}
	return found, nil
}

// planCopies returns the records that ask the primary nodes of the parent's volumes for copies, and notes them in p. Of
// a service's replicas it takes the first.
func planCopies(snap *store.Snapshot, p *cluster.Preview, now time.Time) ([]*cluster.Volume, error) {
	rules := fixVolumes(snap, p.Parent, snap.PreviewRules(p.Parent))
	scrubbed, err := findScrubbed(snap, p.Parent, rules)
	if err != nil {
		return nil, err
	}

	var toScrub []string
	for _, s := range scrubbed {
		toScrub = append(toScrub, homes.Names(homes.NextTask(s, 1))...)
	}

	var dumps, unlisted []string
	copies := map[string]*cluster.Volume{} // by the ID of the original
	for _, s := range snap.StackServices(p.Parent) {
		s, _ = s.InForce()
		for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
			v := findFirstReplicasVolume(snap, s, s.Spec.Name, m)
			switch {
			case v == nil && !m.ReadOnly && m.Source != "" && m.Type != mount.TypeImage:
				p.Uncopied = append(p.Uncopied, m.Target+" of "+s.Spec.Name)
				continue
			case v == nil, preview.IsLeftEmpty(p.Parent, rules, p.ShortName(v.Name)):
				continue
			case slices.Contains(rules.Copy, p.ShortName(v.Name)):
			case v.Settings.Backup.Before != "":
				// The hook writes a dump, which still has all that a script scrubs from the database.
				dumps = strlist.AddSorted(dumps, v.Name)
				continue
			case !slices.Contains(rules.Volumes, p.ShortName(v.Name)):
				unlisted = strlist.AddSorted(unlisted, v.Name)
				continue
			}

			if slices.Contains(toScrub, v.Name) && scrubbed[p.ShortName(s.Spec.Name)] == nil {
				continue // it may be another node's volume of that name, which no script would scrub
			}
			if err := checkCopyable(snap, v); err != nil {
				return nil, err
			}

			c := cmp.Or(copies[v.ID], &cluster.Volume{
				ID:     cluster.NewID(),
				Name:   p.OwnName(v.Name),
				Home:   v.Home,
				Epoch:  1,
				Owners: []string{cluster.StackOwner(p.ID)},
				UsedAt: now,
				Origin: cluster.VolumeOrigin{Volume: v.ID, Mark: p.Mark},
			})
			c.Users = slices.Compact(append(c.Users, cluster.VolumeUser{Service: p.OwnName(s.Spec.Name), Slot: 1, At: now}))
			copies[v.ID], p.Copied = c, strlist.AddSorted(p.Copied, c.Name)
		}
	}

	p.Dumps, p.Unlisted = dumps, unlisted

	if len(copies) == 0 && len(dumps) > 0 {
		return nil, apierr.Refusal("stack %s has no volume to copy, because %s has a dump hook (%s): "+
			"write dumps to a separate volume", p.Parent, dumps[0], cluster.LabelBefore)
	}
	if len(copies) == 0 && len(unlisted) > 0 {
		return nil, apierr.Refusal("stack %s has no volume that previews may copy: an admin adds one with "+
			"'shoal stack previews %[1]s --copy %s'", p.Parent, p.ShortName(unlisted[0]))
	}
	if len(copies) == 0 {
		return nil, apierr.Refusal("stack %s has no volume to copy: see 'shoal volume ls --swarm'", p.Parent)
	}
	p.State = cluster.PreviewCopying
	return slices.Collect(maps.Values(copies)), nil
}

// findFirstReplicasVolume returns the volume behind a mount of s with which the first replica of the service user
// runs, or nil unless that holds the data of one stack alone.
func findFirstReplicasVolume(snap *store.Snapshot, s *cluster.Service, user string, m mount.Mount) *cluster.Volume {
	name, _ := template.SlotName(homes.NextTask(s, 1), m.Source)
	if m.Type != mount.TypeVolume || cluster.IsAnchor(name) {
		return nil
	}

	isFirst := func(u cluster.VolumeUser) bool { return u.Service == user && u.Slot <= 1 }
	for v := range snap.VolumesByName(name) {
		if len(v.Owners) == 1 && homes.HoldsData(v) && slices.ContainsFunc(v.Users, isFirst) {
			return v
		}
	}
	return nil
}

func checkCopyable(snap *store.Snapshot, v *cluster.Volume) error {
	switch home, _ := snap.Node(v.Home); {
	case homes.IsLost(snap, v) || v.Moving != nil:
		return apierr.Refusal("volume %s is lost or moving, and cannot be copied: see 'shoal volume ls --swarm'",
			v.Name)
	case home.DiskFull != 0:
		return apierr.Refusal("the disk of %s is too full for a copy of volume %s: make room there",
			home.Description.Hostname, v.Name)
	}
	return nil
}

// awaitCopies starts a preview's scrub script once all its copies are made.
func awaitCopies(ctx context.Context, d control.Draft, p *cluster.Preview) error {
	snap := d.State()
	copies, isDone := store.ListOfStack[*cluster.Volume](snap, p.ID), true
	for _, v := range copies {
		if problem := v.Reports[v.Home].CopyErr; problem != "" || homes.IsLost(snap, v) {
			return fmt.Errorf("the copy on %s has failed: %s", homes.Hostname(snap, v.Home), cmp.Or(problem, "it is lost"))
		}
		isDone = isDone && v.HomeReport().Epoch != 0
	}

	scrubbed, err := findScrubbed(snap, p.Parent, snap.PreviewRules(p.Parent))
	if err != nil || !isDone {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(scrubbed)) {
		if err := startScrub(ctx, d, p, scrubbed[name]); err != nil {
			return fmt.Errorf("the scrub script of %s cannot start: %w", name, err)
		}
	}

	p = cluster.ShallowCopy(p)
	p.Unscrubbed = ListUnscrubbed(snap, p)
	p.IsDerived = true

	d.Put(func(tx *store.Tx) {
		PutPreviewState(tx, p, cluster.PreviewScrubbing, "")
		for _, v := range copies {
			v = cluster.ShallowCopy(v)
			v.Origin = cluster.VolumeOrigin{} // a second copy would not be scrubbed
			tx.Write(store.PutSpec(v))
		}
	})
	return nil
}

// startScrub creates the job that runs the admin's script in the image of one of the parent's services, on the copies
// and with the preview's secrets. It has no network, and is in no stack, so the preview's operators cannot look in.
func startScrub(ctx context.Context, d control.Draft, p *cluster.Preview, of *cluster.Service) error {
	snap, name := d.State(), p.ShortName(of.Spec.Name)
	original := cluster.CloneSpec(&of.Spec).TaskTemplate.ContainerSpec
	mounts, home := mountCopies(snap, p, of)
	if home == "" {
		return errors.New("none of its volumes is copied")
	}

	spec := swarm.ServiceSpec{Mode: swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}}
	spec.Name = fmt.Sprintf("scrub-%.8s-%.40s", p.Mark, name)
	spec.Labels = map[string]string{
		cluster.LabelScrub:  p.ID,
		cluster.LabelEgress: "none",
		cluster.LabelData:   cluster.DataAny, // or it would count among the copy's owners
		cluster.LabelAlert:  "off",
	}
	spec.TaskTemplate = swarm.TaskSpec{
		ContainerSpec: &swarm.ContainerSpec{
			Image:       original.Image,
			Command:     []string{"/bin/sh", "-ec", snap.PreviewRules(p.Parent).Scrub[name]},
			Env:         original.Env,
			Dir:         original.Dir,
			User:        original.User,
			Mounts:      mounts,
			Secrets:     original.Secrets,
			Configs:     original.Configs,
			Healthcheck: &container.HealthConfig{Test: []string{"NONE"}},
		},
		Resources: &swarm.ResourceRequirements{
			Limits: new(swarm.Limit(policy.Limits(policy.For(snap, p.ID), &of.Spec.TaskTemplate))),
		},
		RestartPolicy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone},
		Placement:     &swarm.Placement{Constraints: []string{"node.id==" + home}},
		LogDriver:     &swarm.Driver{Name: "json-file"},
	}

	for _, r := range original.Secrets {
		if !slices.Contains(snap.PreviewRules(p.Parent).Shared, r.SecretName) {
			r.SecretName, r.SecretID = p.OwnName(r.SecretName), ""
		}
	}
	if err := StoreSecrets(ctx, d, p, &spec); err != nil {
		return err
	}
	for _, r := range history.FileReferences(&spec) {
		*r.Id = cmp.Or(*r.Id, r.Latest(d.State()).ID)
	}

	login := cmp.Or(snap.EncodedLogins(of.ID, original.Image))
	_, err := d.Manager.WriteService(ctx, nil, spec, control.UpdateOptions{EncodedAuth: login}, control.Lookups{})
	return err
}

// mountCopies returns the mounts of a parent's service that a scrub script gets, with copies for the volumes, and the
// node that has these.
func mountCopies(snap *store.Snapshot, p *cluster.Preview, of *cluster.Service) (mounts []mount.Mount, home string) {
	for _, m := range of.Spec.TaskTemplate.ContainerSpec.Mounts {
		if m.Type == mount.TypeImage || m.Type == mount.TypeTmpfs {
			mounts = append(mounts, m)
			continue
		}

		name, _ := template.SlotName(homes.NextTask(of, 1), m.Source)
		m.Source, m.ReadOnly = p.OwnName(name), false
		if v := findFirstReplicasVolume(snap, of, p.OwnName(of.Spec.Name), m); v != nil {
			m.VolumeOptions = &mount.VolumeOptions{Subpath: cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Subpath}
			mounts, home = append(mounts, m), v.Home
		}
	}
	return mounts, home
}

func listScrubs(snap *store.Snapshot, p *cluster.Preview) []*cluster.Service {
	return slices.DeleteFunc(store.ListOfStack[*cluster.Service](snap, ""), func(s *cluster.Service) bool {
		return s.Spec.Labels[cluster.LabelScrub] != p.ID
	})
}

// judgeScrubs reports whether all scrub script of a preview have succeeded, or returns a failure and its task.
func judgeScrubs(snap *store.Snapshot, p *cluster.Preview) (isDone bool, failedTask string, _ error) {
	jobs, done := listScrubs(snap, p), map[string]bool{}
	for _, s := range jobs {
		for t := range snap.TasksByService(s.ID) {
			failure := hooks.Failure(snap, t)
			if t.NodeID == "" && t.Status.Err != "" { // its node takes no tasks
				failure = t.Status.Err
			}

			if failure != "" {
				name := strings.TrimPrefix(s.Spec.Name, fmt.Sprintf("scrub-%.8s-", p.Mark))
				return false, t.ID, fmt.Errorf("the scrub script of %s has failed: %s", name, failure)
			}
			if t.Status.State == swarm.TaskStateComplete {
				done[s.ID] = true
			}
		}
	}

	if len(jobs) == 0 || len(jobs) < len(snap.PreviewRules(p.Parent).Scrub) {
		return false, "", errors.New("a scrub script was removed or added meanwhile")
	}
	return len(done) == len(jobs), "", nil
}

// awaitScrubs opens a preview to its branch once all scrub script have succeeded.
func awaitScrubs(ctx context.Context, d control.Draft, p *cluster.Preview) error {
	if isDone, _, err := judgeScrubs(d.State(), p); !isDone {
		return err
	}

	if err := removeServices(ctx, d, listScrubs(d.State(), p)); err != nil {
		return err
	}
	d.Put(func(tx *store.Tx) { PutPreviewState(tx, p, cluster.PreviewReady, "") })
	return nil
}
