package takeover

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/migrate"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
)

// planUndo names what has happened on either side since the takeover.
func (s *services) planUndo(ctx context.Context, members []*member) (remarks fleet.Remarks, err error) {
	inDocker, err := s.list(ctx, fleet.Docker)
	if err != nil {
		return nil, err
	}

	inShoal, tasks, err := s.listTasks(ctx, members, fleet.Shoal)
	if err != nil {
		return nil, err
	}

	remarks, err = s.planLosses(ctx, members, inShoal, tasks)
	if err != nil {
		return nil, err
	}

	var ours []swarm.ServiceSpec // as they will run in Docker, and as they do in Shoal
	for _, m := range members {
		saved := readSaved(m)
		if _, ok := inDocker[m.Name]; !ok && saved.Fate == migrate.Copied {
			remarks.Add(fleet.Refusal, m.Name, "is gone from Docker: create it there again, with 0 replicas")
		}
		if !canSteer(saved.Slots) && hasVolumePerSlot(&saved.Spec) {
			remarks.Add(fleet.Risk, m.Name, "%s", unsteerable)
		}

		ours = append(ours, saved.Spec)
		if service, ok := inShoal[m.Name]; ok {
			ours = append(ours, service.Spec)
			delete(inShoal, m.Name)
			remarks = append(remarks, s.compareWithSaved(m, &service.Spec, tasks[service.ID])...)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(inShoal)) {
		remarks = append(remarks, describeNewcomer(inShoal[name].Spec, ours, members)...)
	}

	remarks.Add(fleet.Note, members[0].Unit.Name, "Docker's services are as they were at the takeover; "+
		"later deploys to Shoal do not go back")
	return remarks, nil
}

// planLosses names the anonymous volumes of Shoal's tasks, which do not go back.
func (s *services) planLosses(
	ctx context.Context,
	members []*member,
	inShoal map[string]swarm.Service,
	tasks map[string][]swarm.Task,
) (fleet.Remarks, error) {
	running, err := s.listContainers(ctx, fleet.Shoal)
	if err != nil || s.request.DiscardChanges {
		return nil, err
	}

	var uses []carry.Use
	for _, m := range members {
		service, now := inShoal[m.Name], &member{Name: m.Name}
		for _, t := range tasks[service.ID] {
			if n, err := s.fleet.Node(t.NodeID); err == nil && t.Status.ContainerStatus != nil {
				addContainer(now, &service.Spec, running[t.Status.ContainerStatus.ContainerID], n.Name, t.Slot)
			}
		}

		uses = append(uses, now.uses...)
	}

	return s.carrier.PlanLosses(ctx, uses)
}

// listReplacedSecrets names the former secrets in whose place a container has another, or another version.
func listReplacedSecrets(then, now *swarm.ContainerSpec) (names []string) {
	for _, old := range then.Secrets {
		if slices.ContainsFunc(now.Secrets, func(r *swarm.SecretReference) bool {
			isSameFile := r.File != nil && old.File != nil && r.File.Name == old.File.Name
			return r.SecretID != old.SecretID && (isSameFile || r.SecretName == old.SecretName)
		}) {
			names = append(names, old.SecretName)
		}
	}

	return names
}

// compareWithSaved names the ways in which Docker's service would not go on from where Shoal's is.
func (s *services) compareWithSaved(m *member, spec *swarm.ServiceSpec, tasks []swarm.Task) (remarks fleet.Remarks) {
	saved := readSaved(m)
	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t swarm.Task) bool { return !isRunning(t) })
	if len(tasks) > 0 && !cluster.IsJob(spec) && (saved.Fate != migrate.Copied || countReplicas(&saved.Spec) == 0) {
		remarks.Add(fleet.Loss, m.Name, "stops, since it ran no task in Docker: start it there afterwards")
	}

	container := spec.TaskTemplate.ContainerSpec
	for _, name := range listReplacedSecrets(saved.Spec.TaskTemplate.ContainerSpec, container) {
		remarks.Add(fleet.Risk, m.Name, "has had a new secret for %s since, and Docker's service gets the old one",
			name)
	}

	if s.request.DiscardChanges {
		return remarks
	}

	if m.Carried != "" && !isSameImage(container.Image, m.Carried) {
		remarks.Add(fleet.Risk, m.Name, "has had a new image since, %s, so Docker's old one would meet newer data",
			withoutDigest(container.Image))
	}

	away := slices.IndexFunc(tasks, func(t swarm.Task) bool {
		n, err := s.fleet.Node(t.NodeID)
		return len(saved.Homes) > 0 && (err != nil || !slices.Contains(saved.Homes, n.Name))
	})

	for _, mt := range listWritable(spec) {
		options := carry.MountDriver(mt).Options
		isLocal := mt.Type == mount.TypeBind || strings.Contains(mt.Source, ".Node.") ||
			carry.MountsOtherFiles(options) && !isPortable(options)
		isSaved := slices.ContainsFunc(listWritable(&saved.Spec), func(old mount.Mount) bool {
			return isSameSource(old, mt) && path.Clean(old.Target) == path.Clean(mt.Target)
		})

		switch {
		case !isSaved:
			remarks.Add(fleet.Risk, m.Name, "has had %s at %s since, which Docker's service does not mount",
				mt.Source, mt.Target)
		case isLocal && away >= 0:
			remarks.Add(fleet.Risk, m.Name, "runs on another node than it will in Docker, and what it has written to "+
				"%s there does not go back", mt.Source)
		}
	}

	return remarks
}

// listWritable returns the named volumes and the folders in which a service can keep data.
func listWritable(spec *swarm.ServiceSpec) []mount.Mount {
	return slices.DeleteFunc(slices.Clone(spec.TaskTemplate.ContainerSpec.Mounts), func(mt mount.Mount) bool {
		isData := mt.Type == mount.TypeVolume || mt.Type == mount.TypeBind && !isSystemPath(path.Clean(mt.Source))
		return !isData || mt.ReadOnly || mt.Source == ""
	})
}

func isSameSource(a, b mount.Mount) bool {
	return a.Type == b.Type && path.Clean(a.Source) == path.Clean(b.Source)
}

// describeNewcomer says what an undo means for a service of Shoal's that is no member. ours holds the members' specs.
func describeNewcomer(spec swarm.ServiceSpec, ours []swarm.ServiceSpec, members []*member) (remarks fleet.Remarks) {
	var volume, folder string
	var sharesNetwork bool
	for _, other := range ours {
		for _, mt := range spec.TaskTemplate.ContainerSpec.Mounts {
			isSame := func(o mount.Mount) bool { return mt.Source != "" && isSameSource(o, mt) }
			switch {
			case mt.Type == mount.TypeVolume && slices.ContainsFunc(other.TaskTemplate.ContainerSpec.Mounts, isSame):
				volume = mt.Source
			case !mt.ReadOnly && slices.ContainsFunc(listWritable(&other), isSame):
				folder = mt.Source
			}
		}

		for _, n := range other.TaskTemplate.Networks {
			isSame := func(o swarm.NetworkAttachmentConfig) bool { return o.Target == n.Target }
			sharesNetwork = sharesNetwork || slices.ContainsFunc(spec.TaskTemplate.Networks, isSame)
		}
	}

	switch stack := (unit{unitStack, spec.Labels[labelStack]}); {
	case volume != "":
		remarks.Add(fleet.Refusal, spec.Name, "uses the volume %s, and was not taken over: remove it first", volume)
	case folder != "":
		remarks.Add(fleet.Risk, spec.Name, "stays in Shoal, and would write to %s together with Docker's service: "+
			"remove it first", folder)
	case sharesNetwork:
		remarks.Add(fleet.Note, spec.Name, "stays in Shoal, and no longer reaches those that go back")
	case slices.ContainsFunc(members, func(m *member) bool { return m.Unit == stack }):
		remarks.Add(fleet.Note, spec.Name, "stays in Shoal, since it was not taken over")
	}

	return remarks
}

// isSameImage compares digests, or the names if one has none.
func isSameImage(a, b string) bool {
	nameA, digestA, _ := strings.Cut(a, "@")
	nameB, digestB, _ := strings.Cut(b, "@")
	if digestA == "" || digestB == "" {
		return nameA == nameB
	}

	return digestA == digestB
}

func withoutDigest(image string) string {
	name, _, _ := strings.Cut(image, "@")
	return name
}
