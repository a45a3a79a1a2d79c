package stack_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/tagcheck"
)

// backUpNow returns the backup that a volume's node would make now.
func (r stackRig) backUpNow(name string) cluster.Backup {
	v := r.volumeNamed(name)
	b := cluster.Backup{
		ID:       strings.Repeat("a", 8) + r.Store.Now().Format("150405"),
		At:       r.Store.Now(),
		Volume:   name,
		VolumeID: v.ID,
		Epoch:    v.Epoch,
		Slot:     v.Users[0].Service + ".1",
		Mark:     r.Store.Snapshot().DataMarkOf(v),
	}

	r.lead() // time passes
	return b
}

// restoreVolume runs `volume restore`, with a node that reports each step as done.
func (r stackRig) restoreVolume(b cluster.Backup) {
	r.Helper()
	if _, exists := store.Get[*cluster.BackupPlace](r.Store.Snapshot(), "far"); !exists {
		r.Put(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "far"}})
	}

	request := cluster.VolumeRequest{Volume: b.Volume, Node: r.volumeNamed(b.Volume).Home, Backup: b.Ref("far")}
	if _, err := r.control.RestoreVolume(r.Context(), request); err != nil {
		r.Fatal(err)
	}

	r.answerFor(b.Volume, "") // it has fetched the backup
	r.answerFor(b.Volume, "") // it has installed it
	r.task("s_db.1")
}

func (r stackRig) wantUnmigrated(want string) {
	r.Helper()
	stack, err := r.stacks.Stack(r.Context(), "s", true)
	if err != nil {
		r.Fatal(err)
	}
	if got := strings.Join(stack.Unmigrated, " "); got != want {
		r.Fatalf("got the unmigrated volumes %q, want %q; the code needs %+v", got, want, stack.DataMark)
	}
}

// migrationStyle is a way to declare a migration.
type migrationStyle struct {
	task  string
	parts func(version int) []shoalapi.SubmittedService
}

var needsDB = dependingOn("db")

var migrationStyles = map[string]migrationStyle{
	"hook": {"s_web.pre-start.1", func(version int) []shoalapi.SubmittedService {
		return []shoalapi.SubmittedService{part("db", 1, mounting("data")), part("web", version, migrating, needsDB)}
	}},
	"hook with automatic rollback": {"s_web.pre-start.1", func(version int) []shoalapi.SubmittedService {
		return []shoalapi.SubmittedService{
			part("db", 1, mounting("data")),
			part("web", version, migrating, needsDB),
		}
	}},
	"service": {"s_migrate.1", func(version int) []shoalapi.SubmittedService {
		return []shoalapi.SubmittedService{
			part("db", 1, mounting("data")),
			part("migrate", version, runningOnce, needsDB),
			part("web", version, dependingOn("migrate:"+cluster.ServiceCompleted)),
		}
	}},
}

// migrateTo deploys a version, whose migration ends with the exit code.
func (r stackRig) migrateTo(style migrationStyle, version, exitCode int) {
	r.Helper()
	if out := r.submit(style.parts(version)...); len(out.Checkpointed) > 0 {
		r.answerForAll()
	}
	r.end(style.task, exitCode)

	for _, task := range r.Running() { // unchanged services pass the rollout's health check
		plantest.Change(r.Swarm, task.ID, func(t *cluster.Task) { t.Rechecked = t.Recheck })
	}
	r.pass()
}

func forEachMigrationStyle(t *testing.T, test func(stackRig, migrationStyle)) {
	for name, style := range migrationStyles {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) { test(r, style) })
		})
	}
}

func TestAVolumeThatIsNoLongerMountedNeedsNoMigration(t *testing.T) {
	withStacks(t, func(r stackRig) {
		style := migrationStyles["hook"]
		r.migrateTo(style, 1, 0)
		first := r.backUpNow("data")
		r.migrateTo(style, 2, 0)
		r.restoreVolume(first)
		r.wantUnmigrated("data")

		r.editByHand("s_db", mounting("other"))
		r.wantUnmigrated("")
	})
}

func TestDeployMigratesRestoredData(t *testing.T) {
	forEachMigrationStyle(t, func(r stackRig, style migrationStyle) {
		r.migrateTo(style, 1, 0)
		first := r.backUpNow("data")
		r.migrateTo(style, 2, 0)
		second := r.backUpNow("data")

		r.restoreVolume(first)
		r.wantUnmigrated("data")
		if got := r.backUpNow("data").Mark; got != first.Mark || got.Revision != 1 {
			r.Errorf("a backup of the restored data has the mark %+v, want %+v", got, first.Mark)
		}

		r.migrateTo(style, 2, 1)
		r.wantUnmigrated("data")
		r.migrateTo(style, 2, 0)
		r.wantUnmigrated("")
		r.wantHistory("1=superseded 2=live")

		r.restoreVolume(second)
		r.wantUnmigrated("")
		if out := r.submit(style.parts(2)...); !out.IsUnchanged {
			r.Errorf("got %+v, want an unchanged deploy", out)
		}
	})
}

func TestDeployMigratesAnotherVolume(t *testing.T) {
	forEachMigrationStyle(t, func(r stackRig, style migrationStyle) {
		onVolume := func(name string) migrationStyle {
			return migrationStyle{style.task, func(version int) []shoalapi.SubmittedService {
				return append(style.parts(version)[1:], part("db", 1, mounting(name)))
			}}
		}
		r.migrateTo(onVolume("data"), 1, 0)

		// Each of these fails unless the migration starts.
		r.migrateTo(onVolume("renamed"), 1, 1)
		r.migrateTo(onVolume("renamed"), 1, 0)
		if out := r.submit(onVolume("renamed").parts(1)...); !out.IsUnchanged {
			r.Errorf("got %+v, want an unchanged deploy", out)
		}
	})
}

func TestEarlierCodeMatchesEarlierData(t *testing.T) {
	forEachMigrationStyle(t, func(r stackRig, style migrationStyle) {
		r.migrateTo(style, 1, 0)
		first := r.backUpNow("data")
		r.migrateTo(style, 2, 0)
		r.rollBackStack()
		if got := r.backUpNow("data").Mark.Revision; got != 2 {
			r.Errorf("after a rollback the data has seen revision %d, want 2", got)
		}

		r.restoreVolume(first)
		r.wantUnmigrated("")
		r.migrateTo(style, 3, 1)
		r.wantUnmigrated("")
		r.migrateTo(style, 4, 0)
		r.wantUnmigrated("")
	})
}

func TestBackupWithoutAMarkIsJudgedByTime(t *testing.T) {
	forEachMigrationStyle(t, func(r stackRig, style migrationStyle) {
		r.submit(style.parts(1)...)
		withoutTables := r.backUpNow("data")
		r.end(style.task, 0)
		ofOlderVersion := r.backUpNow("data")
		ofOlderVersion.Mark = cluster.DataMark{}

		plan := cluster.RestorePlan{Machines: []cluster.RestoreMachine{{Hostname: "x"}}}
		err := disaster.Plan(r.Store.Snapshot(), &plan, map[string][]cluster.Backup{"far": {withoutTables}})
		const want = "revision 1, judging by its time"
		if err != nil || !strings.Contains(strings.Join(plan.Warnings, ""), want) {
			r.Errorf("got the warnings %q and the error %v, want %q", plan.Warnings, err, want)
		}

		r.restoreVolume(withoutTables)
		r.wantUnmigrated("data")
		r.restoreVolume(ofOlderVersion)
		r.wantUnmigrated("")
	})
}

func TestStackOfAnOlderVersionIsJudgedByItsTasks(t *testing.T) {
	forEachMigrationStyle(t, func(r stackRig, style migrationStyle) {
		r.submit(style.parts(1)...)
		withoutTables, migration := r.backUpNow("data"), r.task(style.task)
		r.end(style.task, 0)
		plantest.Change(r.Swarm, migration.ID, func(t *cluster.Task) { t.EndedAt = r.Store.Now() })
		plantest.Change(r.Swarm, "s", func(s *cluster.Stack) { s.Latest().DataMark = cluster.DataMark{} })

		r.restoreVolume(withoutTables)
		r.wantUnmigrated("data")
		r.migrateTo(style, 1, 0)
		r.wantUnmigrated("")
	})
}

func TestPartialDeployLeavesDataUnmigrated(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1, mounting("data")), part("web", 1, migrating, needsDB), part("api", 1, migrating))
		empty := r.backUpNow("data")
		r.end("s_web.pre-start.1", 0)
		r.end("s_api.pre-start.1", 0)
		r.restoreVolume(empty)

		r.submitAll(shoalapi.Submission{Services: []shoalapi.SubmittedService{part("api", 2, migrating)}})
		r.passAfter(time.Hour) // no node takes the checkpoint
		r.end("s_api.pre-start.1", 0)
		r.wantUnmigrated("data")
	})
}

// restoreSwarm replaces the swarm with one that is restored from its present state, with its volumes on the node x.
func (r stackRig) restoreSwarm(at time.Time) {
	restore := &cluster.Restore{Step: cluster.RestoreDone, BeganAt: r.Store.Now()}
	restore.At = at
	if err := disaster.Rewrite(r.Context(), r.Store, restore, cluster.BackupAccess{}); err != nil {
		r.Fatal(err)
	}

	r.Node("x")
	for v := range store.List[*cluster.Volume](r.Store.Snapshot()) {
		plantest.Change(r.Swarm, v.ID, func(v *cluster.Volume) { v.Home = "x" })
	}
	r.pass()
}

func TestSwarmComesBackAfterAFailedMigration(t *testing.T) {
	forEachMigrationStyle(t, func(r stackRig, style migrationStyle) {
		r.migrateTo(style, 1, 0)
		r.migrateTo(style, 2, 1)
		r.restoreSwarm(time.Time{})
		r.wantRestoredServicesUp()
	})
}

func TestSwarmComesBackFromARunningMigration(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1))
		r.submit(part("web", 2, migrating))
		r.restoreSwarm(time.Time{})
		r.wantRestoredServicesUp()
	})
}

func (r stackRig) wantRestoredServicesUp() {
	r.Helper()
	r.task("s_web.1")
	for _, s := range disaster.DescribeRestore(r.Store.Snapshot(), r.Store.Now()).Services {
		if s.Awaited || s.Problem != "" && s.Name != "s_migrate" {
			r.Errorf("got %+v, want it up", s)
		}
	}
}

func TestRestoreNamesAStoppedService(t *testing.T) {
	withStacks(t, func(r stackRig) {
		stop := withReplicas(0)
		r.submit(part("spare", 1, stop), part("web", 1))
		r.editByHand("s_web", stop)
		r.restoreSwarm(time.Time{})

		got := disaster.DescribeRestore(r.Store.Snapshot(), r.Store.Now()).Services
		want := []shoalapi.RestoredService{
			{Name: "s_spare"},
			{Name: "s_web", Problem: "stopped: run 'shoal compose -p s start'"},
		}
		if !slices.Equal(got, want) {
			r.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestRestoreNamesAnAddressThatNoNodeHas(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, serving(80), labeled(cluster.LabelPublishAddress+".8080", "192.0.2.1")))
		r.restoreSwarm(time.Time{})

		for address, isMissing := range map[string]bool{"192.0.2.1": false, "192.0.2.2": true} {
			plantest.Change(r.Swarm, "x", func(n *cluster.Node) {
				n.Addrs = []netip.Addr{netip.MustParseAddr(address)}
			})
			problem := disaster.DescribeRestore(r.Store.Snapshot(), r.Store.Now()).Services[0].Problem
			for _, got := range []string{problem, fmt.Sprint(r.wantHistory("1=live").Services[0].Findings)} {
				if strings.Contains(got, "port 8080 on 192.0.2.1, which no node has") != isMissing {
					r.Errorf("with a node at %s: got %q", address, got)
				}
			}
		}
	})
}

// wantUpdatesPaused checks whether a commit would wait, and whether s_web takes a new image.
func (r stackRig) wantUpdatesPaused(git, images bool) {
	r.Helper()
	got := rollout.DescribeGitPause(r.Store.Snapshot(), plantest.Get[*cluster.Follow](r.Swarm, "s"))
	if (got != "") != git {
		r.Errorf("got the pause %q of Git deployments, want one: %v", got, git)
	}

	found := tagcheck.Finding{Service: r.service("s_web"), Digest: fmt.Sprintf("sha256:%064d", r.Store.Index())}
	if err := r.stacks.FollowTags(r.Context(), []tagcheck.Finding{found}); err != nil {
		r.Fatal(err)
	}

	r.pass()
	if got := cluster.ImageOf(&r.service("s_web").Spec); strings.HasSuffix(got, found.Digest) == images {
		r.Errorf("got the image %s after a push of %s, want a pause: %v", got, found.Digest, images)
	}

	explained := fmt.Sprint(rollout.ExplainImageUpdates(r.Store.Snapshot(), r.service("s_web"), r.Store.Now()))
	namesPause := strings.Contains(explained, "is newer, but updates are paused")
	if namesPause != images || strings.Contains(explained, "unfinished") {
		r.Errorf("got the explanation %s, want a pause as the only reason: %v", explained, images)
	}
}

func (r stackRig) deployWithAutomaticUpdates() {
	r.submit(part("web", 1, labeled(cluster.LabelImageCheck, "1h")), part("spare", 1, withReplicas(0)))
	if _, exists := store.Get[*cluster.Follow](r.Store.Snapshot(), "s"); !exists {
		f := &cluster.Follow{ID: "s"}
		f.Status.Tried.State = cluster.FollowDeployed
		r.Put(f)
	}
}

func TestGoingBackInTimePausesUpdates(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.deployWithAutomaticUpdates()
		r.restoreSwarm(r.Store.Now())
		r.wantUpdatesPaused(true, true)

		r.deployWithAutomaticUpdates()
		r.wantUpdatesPaused(true, false)

		if err := r.stacks.SyncFollow(r.Context(), "s", shoalapi.FollowSync{}); err != nil {
			r.Fatal(err)
		}
		r.wantUpdatesPaused(false, false)
	})
}

func TestRestoreOfTheNewestBackupPausesNothing(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.deployWithAutomaticUpdates()
		r.restoreSwarm(time.Time{})
		r.wantUpdatesPaused(false, false)
	})
}

func TestStoppedServicePausesUpdates(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.deployWithAutomaticUpdates()
		r.updateByHand("s_web", withReplicas(0))
		r.pass()
		r.wantUpdatesPaused(true, true)

		r.updateByHand("s_web", withReplicas(1))
		r.pass()
		r.wantUpdatesPaused(false, false)
	})
}
