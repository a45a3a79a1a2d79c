package control_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestANodeWithWhatIsLeftOfAVolumeIsNotRemoved(t *testing.T) {
	const refusal = "has a replica of db, whose primary node is lost"
	complete := cluster.VolumeReport{Epoch: 2, CopyEpoch: 2}

	for name, tt := range map[string]struct {
		home    swarm.NodeState
		missing bool
		copy    cluster.VolumeReport
		former  bool
		want    string
	}{
		"the home is well":        {home: swarm.NodeStateReady, copy: complete, want: "<nil>"},
		"the home is down":        {home: swarm.NodeStateDown, copy: complete, want: refusal},
		"the home lacks its disk": {home: swarm.NodeStateReady, missing: true, copy: complete, want: refusal},
		"the old data of a move":  {home: swarm.NodeStateDown, former: true, want: refusal},
		"an incomplete copy":      {home: swarm.NodeStateDown, want: "<nil>"},
	} {
		w := newTwoStacks(t)
		for id, state := range map[string]swarm.NodeState{"home": tt.home, "other": swarm.NodeStateDown} {
			n := &cluster.Node{}
			n.ID, n.Spec.Role, n.Status.State = id, swarm.NodeRoleWorker, state
			w.put(store.Create(n))
		}

		v := &cluster.Volume{ID: "db", Name: "db", Home: "home"}
		v.Epoch, v.CopyOn = 2, []string{"other"}
		v.Reports = map[string]cluster.VolumeReport{"home": {Epoch: 2, Missing: tt.missing}, "other": tt.copy}
		if tt.former {
			v.Former = []cluster.FormerHome{{Node: "other", Epoch: 1, HandedOver: true}}
		}
		w.put(store.Create(v))

		if got := fmt.Sprint(w.RemoveNode(w.root, "other", false)); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

func TestANameMeansTheOnlyVolumeInUse(t *testing.T) {
	w := newTwoStacks(t)
	w.want(w.deploy(w.root, "shop_web", withVolume("shop_html", "")), "")
	web, _ := w.store.Snapshot().ServiceByName("shop_web")

	task := &cluster.Task{}
	task.ID, task.ServiceID, task.Slot, task.DesiredState = "t", web.ID, 1, swarm.TaskStateRunning
	w.put(store.Create(task))
	for slot, home := range map[int]string{1: "used", 2: "idle"} {
		v := &cluster.Volume{ID: home, Name: "shop_html", Home: home}
		v.Users = []cluster.VolumeUser{{Service: "shop_web", Slot: slot}}
		w.put(store.Create(v))
	}

	if got, err := w.SwarmVolumes(w.root, "shop_html"); err != nil || got[0].ID != "used" {
		t.Errorf("got %+v, %v, want the volume of slot 1", got, err)
	}

	err := w.ForgetVolume(w.root, cluster.VolumeRequest{Volume: "shop_html"})
	if !strings.Contains(fmt.Sprint(err), "name one of") {
		t.Errorf("forget: got %v, want a demand for the node", err)
	}
}

func TestOperatorCannotPartAServiceFromItsBackups(t *testing.T) {
	const refusal = `volume "shop_data", which is backed up`
	anyNode, global := label("shoal.data", "any"), `"Mode":{"Replicated":null,"Global":{}}`

	for _, byLabel := range []bool{true, false} {
		w := newTwoStacks(t)
		w.put(store.Create(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "offsite"}}))
		mounts := withVolume("shop_data", label("shoal.backup", "offsite"))
		if !byLabel {
			mounts = withVolume("shop_data", "")
			v := &cluster.Volume{ID: "data", Name: "shop_data", Owners: []string{"stack shop"}}
			v.Settings.Backup.Place = "offsite"
			w.put(store.Create(v))

			w.want(w.deploy(w.anna, "shop_new", mounts, anyNode), refusal)
			w.want(w.deploy(w.anna, "shop_new", mounts, global), refusal)
			w.want(w.deploy(w.anna, "shop_new", anyNode), "")
			w.want(w.deploy(w.anna, "shop_new", mounts, anyNode), refusal)
		}

		w.want(w.deploy(w.root, "shop_db", mounts), "")
		w.want(w.deploy(w.anna, "shop_db", mounts, anyNode), refusal)
		w.want(w.deploy(w.anna, "shop_cache", withVolume("shop_cache", ""), anyNode), "")

		w.want(w.deploy(w.root, "shop_db", mounts, anyNode), "")
		w.want(w.deploy(w.anna, "shop_db", mounts, anyNode, nextImage), "")
		w.want(w.deploy(w.anna, "shop_db", mounts, label("shoal.data", "follow")), "")
	}
}

func TestOperatorCannotShortenTheFreezeOfBackups(t *testing.T) {
	const refusal = `a shoal.freeze below 10s for volume "shop_data", which is backed up`
	withFreeze := func(name, limit string) string { return withVolume(name, label("shoal.freeze", limit)) }

	w := newTwoStacks(t)
	w.put(store.Create(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "offsite"}}))
	v := &cluster.Volume{ID: "data", Name: "shop_data", Owners: []string{"stack shop"}}
	v.Settings.Backup.Place, v.Settings.Freeze = "offsite", 10*time.Second
	w.put(store.Create(v))
	w.want(w.deploy(w.root, "shop_db", withFreeze("shop_data", "10s")), "")

	w.want(w.deploy(w.anna, "shop_db", withFreeze("shop_data", "10s"), nextImage), "")
	w.want(w.deploy(w.anna, "shop_db", withFreeze("shop_data", "5s")), refusal)
	w.want(w.deploy(w.anna, "shop_db", withVolume("shop_data", "")), refusal)
	w.want(w.deploy(w.anna, "shop_other", withFreeze("shop_data", "5s")), refusal)
	w.want(w.deploy(w.anna, "shop_other", withFreeze("shop_data", "0")), refusal)
	w.want(w.deploy(w.anna, "shop_other", onContainer(`"Mounts":[
		{"Type":"volume","Target":"/a","Source":"shop_data","VolumeOptions":{`+label("shoal.freeze", "5s")+`}},
		{"Type":"volume","Target":"/b","Source":"shop_data"}]`)), refusal)
	w.want(w.deploy(w.anna, "shop_other", withVolume("shop_data", "")), "")
	w.want(w.deploy(w.anna, "shop_db", withFreeze("shop_data", "20s")), "")

	w.want(w.deploy(w.anna, "shop_cache", withFreeze("shop_cache", "10s")), "")
	w.want(w.deploy(w.anna, "shop_cache", withFreeze("shop_cache", "1s")), "")
}
