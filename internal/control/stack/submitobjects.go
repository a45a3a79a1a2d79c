package stack

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/previews"
	"shoal.dev/shoal/internal/control/stack/variables"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
)

// storeObjects writes the networks, secrets and configs of a deploy, and gives its services their IDs. No task gets a
// new version before the rollout has come to its service.
func (d draft) storeObjects(ctx context.Context, sub *submission) error {
	if !sub.isFromFiles() {
		return nil
	}
	if err := d.storeVariables(ctx, sub); err != nil {
		return err
	}

	if p := d.State().Preview(sub.stack); p != nil {
		previews.Renew(d.Draft, p)
		for _, s := range sub.Services {
			if err := previews.StoreSecrets(ctx, d.Draft, p, &s.Spec); err != nil {
				return err
			}
		}
	}

	for _, r := range sub.Networks {
		if err := d.storeNetwork(ctx, sub, r); err != nil {
			return err
		}
	}

	secrets := slices.Clone(sub.Secrets)
	var revived []string
	for _, spec := range sub.GeneratedSecrets {
		_, exists := d.State().SecretByName(spec.Name)
		if !exists && d.State().Variables(sub.stack, false).Secrets[spec.Name] != nil {
			revived = append(revived, spec.Name)
		}

		if err := variables.GenerateSecret(ctx, d.Draft, sub.stack, &spec); err != nil {
			return failedTo("generate secret", spec.Name, err)
		}
		secrets = append(secrets, spec)
	}

	for _, spec := range secrets {
		if spec.Data == nil && slices.Contains(sub.EmptySecrets, spec.Name) {
			spec.Data = []byte{}
		}

		err := storeFile(ctx, d, sub, spec.Name, spec, (*store.Snapshot).SecretByName, d.CreateSecret, d.UpdateSecret)
		if err != nil {
			return err
		}
	}
	for _, spec := range sub.Configs {
		if spec.Data == nil && slices.Contains(sub.EmptyConfigs, spec.Name) {
			spec.Data = []byte{}
		}

		err := storeFile(ctx, d, sub, spec.Name, spec, (*store.Snapshot).ConfigByName, d.CreateConfig, d.UpdateConfig)
		if err != nil {
			return err
		}
	}

	// A value that has outlived its secret may come from an operator's rotation, so its author is unknown.
	for _, name := range revived {
		secret, _ := d.State().SecretByName(name)
		d.Put(func(tx *store.Tx) { control.SetInputAuthor(tx, secret, nil) })
	}

	snap := d.State()
	base, err := sub.findBaseVersions(snap)
	if err != nil {
		return err
	}

	for i := range sub.Services {
		for _, r := range history.FileReferences(&sub.Services[i].Spec) {
			// The service's write refuses one that is missing or hidden.
			*r.Id = cmp.Or(base[fileName{r.Kind, r.Name}], r.Latest(snap).ID, r.Name)
		}
	}
	return nil
}

func (d draft) storeNetwork(ctx context.Context, sub *submission, r network.CreateRequest) error {
	n, exists := d.State().NetworkByName(r.Name)
	if !exists || n.Spec.Labels[cluster.LabelStack] != sub.stack {
		if r.Driver != "overlay" && r.Scope != "swarm" {
			return failedTo("create network", r.Name, apierr.Invalid(
				"the driver %q makes a network of one host, which no service can use: give it the driver overlay",
				r.Driver))
		}
		if d.Manager.CheckNetworkName != nil {
			if err := d.Manager.CheckNetworkName(r.Name); err != nil {
				return failedTo("create network", r.Name, err)
			}
		}

		sub.act("Creating network %s", r.Name)
		_, err := d.CreateNetwork(ctx, r)
		return failedTo("create network", r.Name, err)
	}

	if r.Internal && !n.Spec.Internal && sub.cause == transition.Deploy {
		return apierr.Refusal(
			"network %s cannot become internal in place, so its tasks would keep their outbound access: "+
				"give the network a new name", r.Name)
	}

	for _, wanted := range cmp.Or(r.IPAM, &network.IPAM{}).Config {
		isSame := func(c swarm.IPAMConfig) bool { return c.Subnet.Masked() == wanted.Subnet.Masked() }
		isUsed := wanted.Subnet.Addr().Is4() || (wanted.Subnet.IsValid() && n.Spec.IPv6Enabled)
		if isUsed && !slices.ContainsFunc(n.Subnets(), isSame) && sub.cause == transition.Deploy {
			return apierr.Refusal("network %s cannot get the subnet %s in place: give the network a new name",
				r.Name, wanted.Subnet)
		}
	}

	for _, setting := range []struct {
		key        string
		have, want bool
	}{
		{"enable_ipv6", n.Spec.IPv6Enabled, *cmp.Or(r.EnableIPv6, &n.Spec.IPv6Enabled)},
		{"internal", n.Spec.Internal, r.Internal},
		{"attachable", n.Spec.Attachable, r.Attachable},
	} {
		if setting.have != setting.want {
			sub.report(check.NetworkSetting,
				"network %s keeps %s: %t, which cannot change in place: give the network a new name",
				r.Name, setting.key, setting.have)
		}
	}
	return nil
}

// storeFile creates or updates a secret or a config.
func storeFile[Record cluster.Object, Spec any](
	ctx context.Context,
	d draft,
	sub *submission,
	name string,
	spec Spec,
	find func(*store.Snapshot, string) (Record, bool),
	create func(context.Context, Spec) (string, error),
	update func(context.Context, string, uint64, Spec) error,
) error {
	old, exists := find(d.State(), name)
	kind := string(old.Kind())
	if !exists || !visible.To(ctx).Sees(d.State(), old) {
		sub.act("Creating %s %s", kind, name)
		_, err := create(ctx, spec)
		return failedTo("create "+kind, name, err)
	}

	err := update(ctx, old.Key(), old.GetMeta().Version.Index, spec)

	// Stored files and variables still have the value from before a rotation. That must not block other changes.
	_, isRetired := errors.AsType[*control.RetiredValueError](err)
	if isRetired && (sub.BasedOn != 0 || slices.Contains(sub.Inline, name)) {
		sub.report(check.StoredVariables,
			"%s %s keeps its rotated value, which its variable or the Compose file still lacks", kind, name)
		return nil
	}

	if latest, _ := find(d.State(), name); latest.Key() != old.Key() {
		sub.act("Rotating %s %s", kind, name)
	}
	return failedTo("update "+kind, name, err)
}

// keepEqualVersions leaves each submitted service the version of a secret or config that it has, if the submitted
// version has the same content. After a rollback a service has an earlier version, and a deploy of that content makes
// a new one, whose ID alone would replace the tasks.
func (s *submission) keepEqualVersions(snap *store.Snapshot) {
	for i, service := range s.Services {
		old, exists := snap.StackService(s.stack, service.Spec.Name)
		if exists && len(history.FileReferences(&service.Spec)) > 0 {
			s.Services[i].Spec = *withEqualVersions(snap, &service.Spec, &old.Spec)
		}
	}
}

// withEqualVersions returns a copy of spec with those versions of other's secrets and configs that equal its own.
func withEqualVersions(snap *store.Snapshot, spec, other *swarm.ServiceSpec) *swarm.ServiceSpec {
	ids := map[fileName]string{}
	for _, ref := range history.FileReferences(other) {
		ids[fileName{ref.Kind, ref.Name}] = *ref.Id
	}

	spec = cluster.CloneSpec(spec) // another attempt needs the submitted IDs
	for _, ref := range history.FileReferences(spec) {
		id := ids[fileName{ref.Kind, ref.Name}]
		if id != *ref.Id && readFile(snap, id).equals(readFile(snap, *ref.Id)) {
			*ref.Id = id
		}
	}
	return spec
}

// equals reports whether a task gets the same file from both versions. Nobody knows that of a driver's secret.
func (f savedFile) equals(other savedFile) bool {
	switch {
	case f.data == nil || !bytes.Equal(f.data, other.data):
		return false
	case f.secret != nil && other.secret != nil:
		return reflect.DeepEqual(f.secret.Templating, other.secret.Templating)
	case f.config != nil && other.config != nil:
		return reflect.DeepEqual(f.config.Templating, other.config.Templating)
	}
	return false
}
