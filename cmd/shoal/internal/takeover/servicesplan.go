package takeover

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/migrate"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

func (s *services) plan(ctx context.Context, members []*member, to fleet.Side) (remarks fleet.Remarks, err error) {
	inShoal, err := s.list(ctx, fleet.Shoal)
	if err != nil {
		return nil, err
	}
	if to == fleet.Docker {
		return s.planUndo(ctx, members, inShoal)
	}

	for _, m := range members {
		if _, ok := inShoal[m.Name]; ok {
			remarks.Add(fleet.Refusal, m.Name, "exists in Shoal already: remove it with 'shoal service rm %s'", m.Name)
		}
	}

	if len(remarks) > 0 || s.preview == nil {
		return remarks, nil
	}

	for _, m := range members {
		if err := s.readLogin(ctx, m).err; err != nil {
			remarks.Add(fleet.Note, "logins", "Docker's cannot be read, so this client's apply: %v", err)
			break
		}
	}

	err = s.preview(func(api client.APIClient) error {
		remarks = append(remarks, s.tryCreation(ctx, members, api)...)
		return nil
	})

	return remarks, err
}

// tryCreation creates the members in a copy of Shoal's records, and returns what Shoal has said.
func (s *services) tryCreation(ctx context.Context, members []*member, api client.APIClient) (remarks fleet.Remarks) {
	var secretNames []string
	copied, err := s.copyObjects(ctx, members, api,
		func(_ context.Context, secrets []swarm.Secret) (map[string][]byte, error) {
			data, others, err := s.sortSecrets(secrets)
			for _, secret := range others {
				data[secret.ID], secretNames = []byte("not read"), append(secretNames, secret.Spec.Name)
			}

			return data, err
		})
	if err != nil {
		remarks.Add(fleet.Refusal, members[0].Unit.Name, "%v", err)
		return remarks
	}

	if len(secretNames) > 0 {
		slices.Sort(secretNames)
		remarks.Add(fleet.Note, "secrets", "%s, read through a temporary service in Docker",
			listSome(secretNames))
	}
	if len(copied.Skipped) > 0 {
		slices.Sort(copied.Skipped)
		remarks.Add(fleet.Note, "in Shoal", "kept as they are: %s", listSome(copied.Skipped))
	}

	for _, name := range copied.OlderSecrets {
		remarks.Add(fleet.Risk, name, "Shoal has an older secret of this name, which may differ: "+
			"remove it with 'shoal secret rm %s'", name)
	}

	for i, m := range members {
		if readSaved(m).isCreated() {
			remarks = append(remarks, s.tryService(ctx, m, copied.Specs[i], api)...)
		}
	}

	return remarks
}

func (s *services) tryService(
	ctx context.Context,
	m *member,
	spec swarm.ServiceSpec,
	api client.APIClient,
) (remarks fleet.Remarks) {
	writeFormer(&spec, former{}) // the label lets it have a port that Docker holds
	created, err := api.ServiceCreate(ctx, client.ServiceCreateOptions{
		Spec:                spec,
		EncodedRegistryAuth: cmp.Or(s.login(ctx, m), s.request.Logins[m.Image.Name]),
	})
	if err != nil {
		remarks.Add(fleet.Refusal, m.Name, "%s", strings.TrimPrefix(err.Error(), "Error response from daemon: "))
	}

	for _, warning := range created.Warnings {
		remarks.Add(fleet.Note, m.Name, "%s", strings.TrimPrefix(warning, m.Name+" "))
	}

	return remarks
}

func (s *services) planUndo(
	ctx context.Context,
	members []*member,
	inShoal map[string]swarm.Service,
) (remarks fleet.Remarks, err error) {
	inDocker, err := s.list(ctx, fleet.Docker)
	if err != nil {
		return nil, err
	}

	var ours []swarm.ServiceSpec
	for _, m := range members {
		if _, ok := inDocker[m.Name]; !ok && readSaved(m).Fate == migrate.Copied {
			remarks.Add(fleet.Refusal, m.Name, "is gone from Docker: create it there again, with 0 replicas")
		}
		if saved := readSaved(m); !canSteer(saved.Slots) && hasVolumePerSlot(&saved.Spec) {
			remarks.Add(fleet.Risk, m.Name, "%s", unsteerable)
		}

		service, ok := inShoal[m.Name]
		if !ok {
			continue
		}

		ours = append(ours, service.Spec)
		delete(inShoal, m.Name)
		image := service.Spec.TaskTemplate.ContainerSpec.Image
		if m.Carried != "" && !isSameImage(image, m.Carried) && !s.request.DiscardChanges {
			remarks.Add(fleet.Risk, m.Name, "has had a new image since, %s, so Docker's old one would meet newer data",
				withoutDigest(image))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(inShoal)) {
		spec := inShoal[name].Spec
		stack := unit{unitStack, spec.Labels[labelStack]}
		switch volume, sharesNetwork := findSharedWith(&spec, ours); {
		case volume != "":
			remarks.Add(fleet.Refusal, name, "uses the volume %s, and was not taken over: remove it first", volume)
		case sharesNetwork:
			remarks.Add(fleet.Note, name, "stays in Shoal, and no longer reaches those that go back")
		case slices.ContainsFunc(members, func(m *member) bool { return m.Unit == stack }):
			remarks.Add(fleet.Note, name, "stays in Shoal, since it was not taken over")
		}
	}

	remarks.Add(fleet.Note, members[0].Unit.Name, "Docker's services are as they were at the takeover; "+
		"later deploys to Shoal do not go back")
	return remarks, nil
}

// findSharedWith returns a volume that spec shares with one of the others, or "", and whether they share a network.
func findSharedWith(spec *swarm.ServiceSpec, others []swarm.ServiceSpec) (volume string, sharesNetwork bool) {
	for _, other := range others {
		for _, mt := range other.TaskTemplate.ContainerSpec.Mounts {
			isSame := func(o mount.Mount) bool { return o.Type == mt.Type && o.Source == mt.Source }
			if mt.Type == mount.TypeVolume && slices.ContainsFunc(spec.TaskTemplate.ContainerSpec.Mounts, isSame) {
				volume = cmp.Or(volume, mt.Source)
			}
		}

		for _, n := range other.TaskTemplate.Networks {
			isSame := func(o swarm.NetworkAttachmentConfig) bool { return o.Target == n.Target }
			sharesNetwork = sharesNetwork || slices.ContainsFunc(spec.TaskTemplate.Networks, isSame)
		}
	}

	return volume, sharesNetwork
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
