package stack

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/variables"
)

// savedObjects brings back what a stack's specs refer to, from the saved cluster states that a search has read.
type savedObjects struct{ *restorepoint.BackupSearch }

// restore brings back the networks, secrets, configs, credentials and variables that a submission's specs need,
// and a removed stack's Git deployment. It gives the specs their IDs, and runs in each attempt.
func (s savedObjects) restore(ctx context.Context, d draft, sub *submission) error {
	for i := range sub.Services {
		service := &sub.Services[i]
		for _, attachment := range service.Spec.TaskTemplate.Networks {
			if err := s.restoreNetwork(ctx, d, sub, attachment.Target); err != nil {
				return err
			}
		}

		for _, ref := range history.FileReferences(&service.Spec) {
			id, err := s.restoreFile(ctx, d, sub, ref)
			if err != nil {
				return failedTo("restore "+ref.Kind, ref.Name, err)
			}
			*ref.Id = id
		}

		// A service that still exists keeps its credentials, which may be newer.
		if last, snap := s.FindLastService(service.Spec.Name); last != nil && snap != s.Live {
			service.Login, _ = snap.EncodedLogins(last.ID, cluster.ImageOf(&service.Spec))
		}
	}

	if err := s.restoreFollow(ctx, d, sub); err != nil {
		return err
	}
	return s.restoreVariables(ctx, d, sub)
}

// restoreNetwork creates a network again if it is missing. The service's write refuses one that no state has.
func (s savedObjects) restoreNetwork(ctx context.Context, d draft, sub *submission, name string) error {
	if _, exists := d.State().NetworkByName(name); exists {
		return nil
	}

	for _, state := range s.States {
		if n, ok := state.Snap.NetworkByName(name); ok {
			return d.storeNetwork(ctx, sub, newNetworkRequest(n))
		}
	}
	return nil
}

// newNetworkRequest returns the request that created a network.
func newNetworkRequest(n *cluster.Network) network.CreateRequest {
	options := cmp.Or(n.Spec.IPAMOptions, &swarm.IPAMOptions{})
	ipam := &network.IPAM{Options: options.Driver.Options}
	for _, c := range options.Configs {
		reserved := maps.Clone(n.Reserved)
		maps.DeleteFunc(reserved, func(_ string, a netip.Addr) bool { return !c.Subnet.Contains(a) })
		ipam.Config = append(ipam.Config, network.IPAMConfig{
			Subnet:     c.Subnet,
			IPRange:    c.Range,
			Gateway:    c.Gateway,
			AuxAddress: reserved,
		})
	}

	return network.CreateRequest{
		Name:       n.Spec.Name,
		Driver:     "overlay",
		Labels:     n.Spec.Labels,
		Options:    cmp.Or(n.Spec.DriverConfiguration, &swarm.Driver{}).Options,
		Internal:   n.Spec.Internal,
		Attachable: n.Spec.Attachable,
		EnableIPv6: new(n.Spec.IPv6Enabled),
		IPAM:       ipam,
	}
}

// savedFile is a version of a secret or config. One of secret and config is set.
type savedFile struct {
	id        string
	createdAt time.Time
	secret    *swarm.SecretSpec
	config    *swarm.ConfigSpec
	data      []byte
	writtenBy *cluster.InputAuthor
}

// stack returns the name of the stack that has the file, or "".
func (f savedFile) stack() string {
	if f.secret != nil {
		return f.secret.Labels[cluster.LabelStack]
	}
	return cmp.Or(f.config, &swarm.ConfigSpec{}).Labels[cluster.LabelStack]
}

// readFile returns a copy of a version, with its data. The result is zero if the state lacks it.
func readFile(snap *store.Snapshot, id string) (f savedFile) {
	if c, ok := store.Get[*cluster.Config](snap, id); ok {
		f.id, f.createdAt, f.writtenBy = id, c.CreatedAt, c.WrittenBy
		f.config, f.data = new(c.Spec), c.Spec.Data
	}
	if secret, ok := store.Get[*cluster.Secret](snap, id); ok {
		f.id, f.createdAt, f.writtenBy = id, secret.CreatedAt, secret.WrittenBy
		f.secret = new(secret.Spec)
	}
	if value, ok := store.Get[*cluster.SecretData](snap, id); ok {
		f.data = value.Data
	}
	return f
}

// findFile returns the version that the services had at the restore point: the revision's own, or a rotation's since.
func (s savedObjects) findFile(ref history.FileReference) (found savedFile) {
	for _, state := range s.States {
		own, latest := readFile(state.Snap, *ref.Id), ref.Latest(state.Snap)
		if found.id == "" {
			found = own
		}

		wasRotated := own.id != "" && latest.HasRotatedOut(state.Snap, control.FindVersion(state.Snap, own.id))
		rotated := readFile(state.Snap, latest.ID)
		if wasRotated && rotated.createdAt.Before(s.Newest.At) && rotated.createdAt.After(found.createdAt) {
			found = rotated
		}
	}
	return found
}

// restoreFile returns the ID of a version with the value that a secret or config had, and creates it if there is none.
func (s savedObjects) restoreFile(
	ctx context.Context, d draft, sub *submission, ref history.FileReference,
) (string, error) {
	snap, saved := d.State(), s.findFile(ref)
	current := ref.Latest(snap)

	switch {
	case saved.id == "":
		return sub.chooseVersion(snap, ref, true), nil
	case readFile(snap, saved.id).id != "":
		return saved.id, nil
	case current.ID != "" && bytes.Equal(readFile(snap, current.ID).data, saved.data):
		return current.ID, nil
	case current.ID != "": // other stacks may use the current value, so it keeps the name
		sub.act("Restoring an earlier version of %s %s", ref.Kind, ref.Name)
		d.Put(func(tx *store.Tx) { createEarlierVersion(tx, ref, saved) })
		return saved.id, nil
	}

	sub.act("Creating %s %s", ref.Kind, ref.Name)
	id, err := d.createSavedFile(ctx, ref.Name, saved)
	if record, exists := control.FindObject(d.State(), cluster.Kind(ref.Kind), id); exists {
		// Whoever restores it has not looked at it.
		d.Put(func(tx *store.Tx) { control.SetInputAuthor(tx, record, saved.writtenBy) })
	}
	return id, err
}

func (d draft) createSavedFile(ctx context.Context, name string, saved savedFile) (id string, err error) {
	if saved.config != nil {
		saved.config.Name = name
		return d.CreateConfig(ctx, *saved.config)
	}

	saved.secret.Name, saved.secret.Data = name, saved.data
	return d.CreateSecret(ctx, *saved.secret)
}

// createEarlierVersion writes a saved version as a superseded version of the reference's name, under a free number.
func createEarlierVersion(tx *store.Tx, ref history.FileReference, saved savedFile) {
	isTaken := func(number uint64) bool {
		versioned := history.FileReference{Kind: ref.Kind, Name: cluster.VersionedName(ref.Name, number)}
		return versioned.Latest(tx.Snapshot).ID != "" || number == ref.Latest(tx.Snapshot).VersionNumber()
	}

	version := cluster.Versioned{Number: 1, VersionOf: ref.Name, WrittenBy: saved.writtenBy}
	for isTaken(version.Number) {
		version.Number++
	}
	name := cluster.VersionedName(ref.Name, version.Number)

	var record cluster.Object
	if saved.config != nil {
		saved.config.Name = name
		record = &cluster.Config{Config: swarm.Config{ID: saved.id, Spec: *saved.config}, Versioned: version}
	} else {
		saved.secret.Name = name
		record = &cluster.Secret{Secret: swarm.Secret{ID: saved.id, Spec: *saved.secret}, Versioned: version}
	}

	tx.Write(store.Create(record))
	tx.Write(store.Create(&cluster.Claim{ID: cluster.ClaimName(record.Kind(), name), Owner: saved.id, OwnerName: name}))
	if saved.secret != nil && saved.data != nil { // a driver's secret has no data
		tx.Write(store.Create(&cluster.SecretData{ID: saved.id, Data: saved.data}))
	}
}

// wasAccepted reports whether a saved state has a value as an admin's. Whoever restores a value has not looked at it.
func (s savedObjects) wasAccepted(v cluster.Variable) bool {
	return slices.ContainsFunc(s.States, func(state restorepoint.KnownState) bool {
		record := state.Snap.Variables(s.Stack, false)
		saved, _ := record.Find(v.VariableID)
		_, isUnaccepted := record.Unaccepted.Find(v.VariableID)
		return saved.ChangedIn == v.ChangedIn && !isUnaccepted
	})
}

// restoreVariables stores the values that the revision has read, and the generated secrets that are missing. If the
// restore fails before its swap, [variables.Settle] takes the values back.
func (s savedObjects) restoreVariables(ctx context.Context, d draft, sub *submission) error {
	old := d.State().Variables(s.Stack, false)
	record := cluster.ShallowCopy(old)

	record.Secrets = map[string][]byte{}
	for _, state := range slices.Backward(s.States) {
		maps.Copy(record.Secrets, state.Snap.Variables(s.Stack, false).Secrets)
	}
	maps.Copy(record.Secrets, old.Secrets)

	changed, _ := s.FindVariables(sub.Variables)
	if len(changed) == 0 && len(record.Secrets) == len(old.Secrets) {
		return nil
	}

	if len(changed) == 0 {
		return variables.Write(ctx, d.Draft, record)
	}

	who, _ := roles.PersonFrom(ctx)
	record.Number = cmp.Or(old.Number, d.State().Index()) // as in variables.Change
	restored, err := record.Restore(changed, who.Name, d.Now())
	if err != nil {
		return err
	}

	sub.undo = restored.UndoTo(old.VariableSet)
	sub.undo.Unaccepted = record.Unaccepted
	sub.Variables.Number = restored.Number

	record.VariableSet = restored
	for _, v := range changed {
		record.Unaccepted = record.Unaccepted.Without(v.VariableID)
		if !s.wasAccepted(v) {
			record.Unaccepted = record.Unaccepted.With(control.OfUnknownRole(v))
		}
	}
	return variables.Write(ctx, d.Draft, record)
}

// restoreFollow brings back a removed stack's Git deployment, paused. It keeps its owner, so it stays stopped if that
// person has lost the role meanwhile.
func (s savedObjects) restoreFollow(ctx context.Context, d draft, sub *submission) error {
	old, saved := s.FindRemovedFollow()
	if _, follows := store.Get[*cluster.Follow](d.State(), s.Stack); follows || old == nil {
		return nil
	}

	for _, name := range old.Spec.Secrets() {
		// Only the stack's own secrets went with it. A user has removed any other on purpose.
		_, exists := d.State().SecretByName(name)
		if exists || !saved.MayFollowWith(name, s.Stack, false) {
			continue
		}

		secret, _ := saved.SecretByName(name)
		spec := secret.Spec
		spec.Data = readFile(saved, secret.ID).data
		sub.act("Creating secret %s", name)
		if _, err := d.CreateSecret(ctx, spec); err != nil {
			return failedTo("restore secret", name, err)
		}
	}

	d.Put(func(tx *store.Tx) {
		tx.Write(store.Create(&cluster.Follow{
			ID:       s.Stack,
			Spec:     old.Spec,
			Owner:    old.Owner,
			IsPaused: true,
			Status:   cluster.FollowStatus{HostKey: old.Status.HostKey},
		}))
	})
	return nil
}
