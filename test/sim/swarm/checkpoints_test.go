//go:build !race

package swarm

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// cafeRun has a stack with three volumes on two workers, and a service without a volume. Each task appends the version
// of its code to its volumes, and version 2 makes them unreadable for version 1.
type cafeRun struct {
	*world
	t     *testing.T
	homes map[string]*host // by volume

	written map[string][]byte // every confirmed write, by volume
	// isRestored is set once a task has found data without version 2, after that has run.
	isRestored bool
	isMigrated bool
}

func cafeStack(snap *store.Snapshot) *cluster.Stack {
	if stack, ok := store.Get[*cluster.Stack](snap, "cafe"); ok {
		return stack
	}
	return &cluster.Stack{}
}

func (r *cafeRun) submission(version int) (s shoalapi.Submission) {
	add := func(name string, volumes ...string) {
		spec := serviceSpec("cafe_"+name, "", 1)
		spec.EndpointSpec = nil
		spec.Labels = map[string]string{cluster.LabelStack: "cafe", cluster.LabelCompatMode: "compose"}

		c := spec.TaskTemplate.ContainerSpec
		c.Image = fmt.Sprintf("hello:1@sha256:%064d", version)
		c.Labels = map[string]string{"version": strconv.Itoa(version)}
		for _, volume := range volumes {
			c.Mounts = append(c.Mounts, mount.Mount{
				Type:          mount.TypeVolume,
				Source:        volume,
				Target:        "/" + volume,
				VolumeOptions: &mount.VolumeOptions{Labels: map[string]string{cluster.LabelCheckpoint: "24h"}},
			})
			spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==" + r.homes[volume].id()}}
		}
		s.Services = append(s.Services, shoalapi.SubmittedService{Spec: spec})
	}

	add("db", "cafe_data", "cafe_log")
	add("files", "cafe_uploads")
	add("web")
	return s
}

func (r *cafeRun) read(volume, suffix string) []byte {
	data, _ := os.ReadFile(filepath.Join(r.homes[volume].dataDir(volume+suffix), "rows")) // it is missing at first
	return data
}

// tick lets time pass, and has every running task check and write its data.
func (r *cafeRun) tick() {
	advanceTime(200 * time.Millisecond)
	synctest.Wait()

	for _, h := range r.hosts {
		for _, c := range h.runningTasks() {
			version := c.Labels["version"]
			if version != "" && r.isMigrated {
				r.checkAllVolumes(slotOf(c), version)
			}

			for _, m := range c.Mounts {
				if !h.isFrozen(m.Name) {
					r.write(m.Name, version[0])
				}
			}
		}
	}
}

// checkAllVolumes fails unless every volume of the stack fits the code of a running task.
func (r *cafeRun) checkAllVolumes(task, version string) {
	r.isRestored = r.isRestored || version == "1"
	for volume := range r.homes {
		data := r.read(volume, "")
		if len(data) == 0 || slices.Contains(data, '2') != (version == "2") {
			r.failf("%s runs version %s while %s has %q", task, version, volume, data)
		}
	}
}

func (r *cafeRun) write(volume string, version byte) {
	data := append(r.read(volume, ""), version)
	if err := os.WriteFile(filepath.Join(r.homes[volume].dataDir(volume), "rows"), data, 0o600); err != nil {
		r.failf("writing to %s: %v", volume, err)
	}
	if !r.isRestored {
		r.written[volume] = append(r.written[volume], version)
	}
}

// repeatUntilLive sends a request again whenever it is refused or its revision fails, as a user would. It returns how
// many revisions have failed.
func (r *cafeRun) repeatUntilLive(path shoalapi.Pattern, body any) (failures int) {
	r.t.Helper()
	var submitted shoalapi.Submitted
	before := cafeStack(r.snapshot()).Latest().ID
	for began := time.Now(); time.Since(began) < 10*time.Minute && !r.hasFailed(); r.tick() {
		switch latest := cafeStack(r.snapshot()).Latest(); {
		case latest.ID != before && latest.State == cluster.RevisionLive:
			return failures
		case submitted.ID == "":
			resp, err := r.call(r.runningHosts()[0], 5*time.Second, http.MethodPost, path.For("cafe"), body)
			if err != nil || json.Unmarshal(resp.body, &submitted) != nil || submitted.ID == "" {
				advanceTime(3 * time.Second)
			}
		case latest.ID == submitted.ID && latest.State == cluster.RevisionFailed:
			r.tracef("revision %d has failed: %s", latest.Number, latest.Reason)
			submitted.ID = ""
			failures++
			advanceTime(3 * time.Second)
		}
	}

	r.t.Fatalf("the revision does not go live: %+v\n%q", cafeStack(r.snapshot()).Latest(), r.violations)
	return failures
}

// listRollbackSteps returns the steps of a checkpoint and of a restore.
func listRollbackSteps() map[string]stateCheck {
	steps := listRestoreSteps("cafe")
	steps["checkpoint asked"] = hasVolume("cafe", func(v *cluster.Volume) bool { return len(v.Checkpoints) > 0 })
	steps["checkpoint copied"] = hasVolume("cafe", func(v *cluster.Volume) bool {
		return len(v.HomeReport().Checkpoints) > 0
	})
	return steps
}

// undoBadRelease releases version 2 and goes back with the data, while a host loses its power at one step.
func (r *cafeRun) undoBadRelease(step, victim string) {
	r.repeatUntilLive(shoalapi.PathStackRevisions, r.submission(1))
	atRelease := len(r.written["cafe_data"])

	h, outage := r.homes["cafe_data"], 40*time.Second
	switch victim {
	case "leader":
		h = r.waitForLeader(r.t)
	case "node briefly":
		outage = time.Second
	}
	defer r.strikeAt(listRollbackSteps()[step], h, outage)()

	r.repeatUntilLive(shoalapi.PathStackRevisions, r.submission(2))
	r.isMigrated = true
	failures := r.repeatUntilLive(shoalapi.PathStackRestore, shoalapi.StackRestore{To: 1})
	if victim == "leader" && failures > 0 {
		r.t.Errorf("the restore has failed %d times, want it to outlast its leader", failures)
	}

	for volume, want := range r.written {
		if got := r.read(volume, "@1"); !slices.Equal(got, want) {
			r.t.Errorf("%s@1 has the writes %q, want %q", volume, got, want)
		}
	}

	// A second restore finds the checkpoint as it was, and not what was written after the first.
	r.write("cafe_data", 'x')
	r.retryRequest(r.t, http.MethodPost, shoalapi.PathStackProtection.For("cafe"),
		shoalapi.Protection{IsProtected: true})
	r.repeatUntilLive(shoalapi.PathStackRestore, shoalapi.StackRestore{To: 1, Allow: []string{shoalapi.AllowData}})
	data, log := r.read("cafe_data", ""), r.read("cafe_log", "")
	if !r.isRestored || len(data) < atRelease || !slices.Equal(data, log) {
		r.t.Errorf("got %q and %q, want the same %d or more writes of version 1", data, log, atRelease)
	}
}

// No task ever runs beside data of another version, and the replaced data keeps every write.
func TestRollbackWithDataOutlastsAKillAtEachStep(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs 27 swarms")
	}

	for step := range listRollbackSteps() {
		for _, victim := range []string{"leader", "node", "node briefly"} {
			t.Run(step+"/"+victim, func(t *testing.T) {
				managers := 1
				if victim == "leader" {
					managers = 3
				}

				runScenarioWith(t, runOptions{Volumes: true}, managers, 2, func(t *testing.T, w *world) {
					first, second := w.hosts[managers], w.hosts[managers+1]
					r := &cafeRun{world: w, t: t, written: map[string][]byte{}}
					r.homes = map[string]*host{"cafe_data": first, "cafe_log": first, "cafe_uploads": second}
					r.undoBadRelease(step, victim)
				})
			})
		}
	}
}
