package takeover

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

func (s *services) plan(ctx context.Context, members []*member, to fleet.Side) (remarks fleet.Remarks, err error) {
	if to == fleet.Docker {
		return s.planUndo(ctx, members)
	}

	inShoal, err := s.list(ctx, fleet.Shoal)
	if err != nil {
		return nil, err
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

	var keptSecrets, keptOthers []string
	for _, kept := range slices.Sorted(slices.Values(copied.Skipped)) {
		if name, ok := strings.CutPrefix(kept, "secret "); ok {
			keptSecrets = append(keptSecrets, name)
		} else {
			keptOthers = append(keptOthers, kept)
		}
	}

	if len(keptOthers) > 0 {
		remarks.Add(fleet.Note, "in Shoal", "kept as they are: %s", listSome(keptOthers))
	}
	if len(keptSecrets) > 0 {
		remarks.Add(fleet.Note, "secrets", "not copied, so Shoal's own apply, whatever they hold: %s",
			strings.Join(keptSecrets, ", "))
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
