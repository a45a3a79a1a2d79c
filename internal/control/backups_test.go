package control_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestBackupRequests(t *testing.T) {
	c, s := newVolumeControl(t)
	ctx, index, contacts := t.Context(), s.Index(), 0
	expect := func(err error, refusal string) {
		t.Helper()
		wrote := s.Index() != index
		if wrote != (refusal == "") || wrote != (err == nil) || !wrote && !strings.Contains(err.Error(), refusal) {
			t.Fatalf("wrote: %v, %v, want %q", wrote, err, refusal)
		}
		index = s.Index()
	}
	put := func(name, password string, create bool, failure error) error {
		req := cluster.BackupPlaceRequest{BackupPlaceSpec: cluster.BackupPlaceSpec{Name: name}, Password: password}
		prepare := func(cluster.BackupAccess, bool) (cluster.BackupPlaceResult, error) {
			contacts++
			return cluster.BackupPlaceResult{}, failure
		}
		_, err := c.PutBackupPlace(ctx, req, create, prepare)
		return err
	}
	set := func(label, value string) error {
		return c.UpdateVolume(ctx, cluster.VolumeRequest{Volume: "a:data", Settings: map[string]string{label: value}})
	}
	restore := func(volume, node string, isNew bool) error {
		req := cluster.VolumeRequest{Volume: volume, Node: node, New: isNew}
		req.Backup = cluster.BackupRef{Place: "off", ID: "0123abcd"}
		_, err := c.RestoreVolume(ctx, req)
		return err
	}

	expect(put("None", "first", true, nil), "invalid name")
	expect(put("off", "", true, nil), "password")
	expect(put("off", "first", true, errors.New("unreachable")), "unreachable")
	expect(set(cluster.LabelBackup, "off"), "no backup repository")
	expect(put("off", "first", true, nil), "")
	expect(put("off", "second", true, nil), "already exists")
	expect(put("off", "third", false, nil), "")
	if access, err := c.BackupAccess(ctx, "off"); access.Password != "first" || contacts != 3 {
		t.Errorf("after %d contacts: %+v, %v", contacts, access, err)
	}

	expect(set(cluster.LabelKeep, "7d"), "add --backup")
	expect(set(cluster.LabelBackup, "off"), "")
	expect(c.RemoveBackupPlace(ctx, "off"), "--backup none a:data")
	expect(set(cluster.LabelBackup, "none"), "")

	expect(restore("db", "c", false), "would overwrite the volume replicas")
	expect(restore("a:data", "c", false), "without --to")
	expect(restore("data", "a", true), "already")
	expect(restore("new", "c", true), "")
	expect(c.RemoveBackupPlace(ctx, "off"), "being restored")
	expect(restore("a:data", "a", false), "")
	expect(restore("a:data", "a", false), "already moving")
}

func TestBackupsCanBeDeclinedForWhatShoalCannotBackUp(t *testing.T) {
	c, s := newVolumeControl(t)
	anchor := cluster.AnchorName("", "/srv/pg")
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		reports := map[string]cluster.VolumeReport{"a": {Epoch: 1, External: true}}
		tx.Write(store.Create(&cluster.Volume{ID: "nas", Name: "nas", Home: "a", Epoch: 1, Reports: reports}))
		tx.Write(store.Create(&cluster.Volume{ID: "anchor", Name: anchor, Home: "a", Epoch: 1}))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	none := map[string]string{cluster.LabelBackup: "none"}
	for _, name := range []string{"nas", anchor} {
		err := c.UpdateVolume(t.Context(), cluster.VolumeRequest{Volume: name, Settings: none})
		if v, _ := s.Snapshot().VolumeAt("a", name); err != nil || !homes.IsLeftOut(v) {
			t.Errorf("%s is not left out: %v", name, err)
		}
	}

	for place, isValid := range map[string]bool{"none": true, "off": false} {
		options := &mount.VolumeOptions{Labels: map[string]string{cluster.LabelBackup: place}}
		options.DriverConfig = &mount.Driver{Options: map[string]string{"type": "ext4", "device": "/dev/sdb1"}}
		spec := swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "with-" + place}}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "db"}
		spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{
			{Type: mount.TypeVolume, Source: "disk", Target: "/data", VolumeOptions: options},
		}
		if _, err := c.CreateService(t.Context(), spec, control.UpdateOptions{}); (err == nil) != isValid {
			t.Errorf("the label with %s: %v", place, err)
		}
	}
}

func TestAnAdoptedVolumeKeepsItsBackups(t *testing.T) {
	c, s := newVolumeControl(t)
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		again := &cluster.Node{Level: cluster.Level}
		again.ID, again.Description.Hostname = "again", "dead"
		tx.Write(store.Create(again))

		v := &cluster.Volume{ID: "v4", Name: "files", Home: "dead"}
		v.Settings.Backup.Place = "off"
		v.Reports = map[string]cluster.VolumeReport{"dead": {LaterOn: "b"}}
		tx.Write(store.Create(v))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	if _, err := c.AdoptVolume(t.Context(), cluster.VolumeRequest{Volume: "other", Node: "dead"}); err != nil {
		t.Errorf("the hostname of a lost node does not lead to its successor: %v", err)
	}

	for node, want := range map[string]string{"again": "off", "b": "off", "c": ""} {
		if _, err := c.AdoptVolume(t.Context(), cluster.VolumeRequest{Volume: "files", Node: node}); err != nil {
			t.Fatal(err)
		}
		if v, _ := s.Snapshot().VolumeAt(node, "files"); v.Settings.Backup.Place != want {
			t.Errorf("on %s it is backed up to %q, want %q", node, v.Settings.Backup.Place, want)
		}
	}
}
