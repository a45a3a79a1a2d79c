package stack_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/volume/homes"
)

// backupRig is a [stackRig] that is also its own backup repository.
type backupRig struct {
	stackRig
	backups   []cluster.Backup
	saved     []restorepoint.SavedState
	snapshots []*store.Snapshot
}

func (r *backupRig) ListContents(
	context.Context, cluster.BackupAccess,
) ([]cluster.Backup, []restorepoint.SavedState, error) {
	return r.backups, r.saved, nil
}

func (r *backupRig) ReadState(_ context.Context, s restorepoint.SavedState) (*store.Snapshot, error) {
	i, err := strconv.Atoi(s.ID)
	return r.snapshots[i], err
}

func (r *backupRig) LoadImages(context.Context, restorepoint.SavedState) error {
	r.Error("images were loaded for a stack that has no built image")
	return nil
}

func withRepository(t *testing.T, test func(*backupRig)) {
	withStacks(t, func(rig stackRig) {
		r := &backupRig{stackRig: rig}
		r.stacks = r.stacks.WithBackups(r)
		r.Put(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "far"}})
		test(r)
	})
}

func (r *backupRig) saveState() {
	r.saved = append(r.saved, restorepoint.SavedState{ID: strconv.Itoa(len(r.snapshots)), At: r.Store.Now()})
	r.snapshots = append(r.snapshots, r.Store.Snapshot())
	r.lead() // time passes
}

func (r *backupRig) saveVolume(name string) { r.backups = append(r.backups, r.backUpNow(name)) }

var storedPassword = cluster.VariableID{File: cluster.DotEnv, Name: "PASSWORD"}

// release deploys a version of the cafe, with a network, and with the version in a secret and a stored variable.
func (r *backupRig) release(version, migrationExit int, dbOptions ...specOption) {
	r.Helper()
	s, value := cafe(version, dbOptions...), strconv.Itoa(version)
	web := &s.Services[1].Spec
	readingKey(web)
	web.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "s_net"}}

	s.Secrets, s.Allow = keyOfStack(value), shoalapi.DestructiveKinds
	s.Networks = []network.CreateRequest{{Name: "s_net", Driver: "overlay", Internal: true, Labels: inStack("s")}}
	s.VariableChange = &cluster.VariableChange{Set: map[string]string{storedPassword.Name: value}}
	s.Variables = &cluster.VariableUse{
		Number: r.Store.Snapshot().Variables("s", false).Number,
		Stored: []cluster.VariableID{storedPassword},
	}

	r.releaseCafe(s, migrationExit)
	r.saveState()
}

// removeEverything stands for `compose down -v` and `env rm --all`.
func (r *backupRig) removeEverything() {
	r.Helper()
	removals := []struct {
		kind   cluster.Kind
		remove func(context.Context, string) error
	}{
		{cluster.KindService, r.control.RemoveService},
		{cluster.KindConfig, r.control.RemoveConfig},
		{cluster.KindSecret, r.control.RemoveSecret},
	}
	for _, removal := range removals {
		for o := range r.Store.Snapshot().OfKind(removal.kind) {
			if err := removal.remove(r.Context(), o.Key()); err != nil && !errdefs.IsNotFound(err) {
				r.Fatal(err)
			}
		}
		r.pass()
	}

	if n, exists := r.Store.Snapshot().NetworkByName("s_net"); exists {
		if err := r.control.RemoveNetwork(r.Context(), n.ID, false); err != nil {
			r.Fatal(err)
		}
	}
	for _, kind := range []cluster.Kind{cluster.KindVolume, cluster.KindVariables} {
		for o := range r.Store.Snapshot().OfKind(kind) {
			r.write(store.Delete(o))
		}
	}
	r.saveState()
}

// restoreUntil plans a restore, confirms it, and lets the nodes do their part. It returns the plan.
func (r *backupRig) restoreUntil(end time.Time, empty ...string) *shoalapi.StackRestorePlan {
	r.Helper()
	request := shoalapi.StackRestore{Backup: &shoalapi.BackupPoint{At: end}, Empty: empty, OnlyPlans: true}
	before := r.Store.Index()
	plan, err := r.stacks.RestoreStack(r.Context(), "s", request)
	if err != nil || r.Store.Index() != before {
		r.Fatalf("the plan has made %d writes, with the error %v", r.Store.Index()-before, err)
	}

	request.OnlyPlans, request.Point, request.PlannedOn = false, plan.Point, &plan.PlannedOn
	r.goBack(r.Context(), request)
	r.answerForAll()
	r.answerForAll()
	return plan
}

// wantRelease checks the code, the secret, the variable, the network and the data.
func (r *backupRig) wantRelease(version int, data cluster.Backup) {
	r.Helper()
	r.want(fmt.Sprint("s_db.1=1 s_web.1=", version))
	r.wantUnmigrated("")

	snap := r.Store.Snapshot()
	secret := plantest.Get[*cluster.SecretData](r.Swarm, r.task("s_web").Spec.ContainerSpec.Secrets[0].SecretID)
	variable, _ := snap.Variables("s", false).Find(storedPassword)
	net, _ := snap.NetworkByName("s_net")
	state := plantest.Get[*cluster.Stack](r.Swarm, "s").Latest().State
	backup := r.volumeNamed(data.Volume).LastMove.Backup

	got := fmt.Sprintln(state, string(secret.Data), variable.Value, net.Spec.Internal, backup.ID)
	if want := fmt.Sprintln("live", version, version, true, data.ID); got != want {
		r.Errorf("got %q as the state, secret, variable, internal network and backup; want %q", got, want)
	}
}

func TestStackComesBackFromItsBackup(t *testing.T) {
	for name, afterwards := range map[string]func(*backupRig){
		"a bad release":      func(r *backupRig) { r.release(3, 0) },
		"a failed migration": func(r *backupRig) { r.release(3, 1) },
		"down -v":            func(r *backupRig) { r.removeEverything() },
		"down -v, and a new deploy": func(r *backupRig) {
			r.removeEverything()
			r.release(3, 0)
		},
		"its node is lost too": func(r *backupRig) {
			home := r.volumeNamed("s_data").Home
			r.removeEverything()
			r.SetNodeState(home, swarm.NodeStateDown)
		},
		"only a later state is left": func(r *backupRig) {
			r.saved = r.saved[:1]
			r.saveState()
			r.removeEverything()
		},
		"backups go on after down": func(r *backupRig) {
			r.removeEverything()
			for range 5 {
				r.saveState()
			}
			r.backups[1].At = r.Store.Now()
		},
		"backups of an older version": func(r *backupRig) {
			r.backups[1].Mark = cluster.DataMark{}
			r.release(3, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(r *backupRig) {
				r.release(1, 0)
				r.saveVolume("s_data")
				r.release(2, 0)
				betweenReleaseAndBackup := r.Store.Now()
				r.saveVolume("s_data")
				afterwards(r)

				r.restoreUntil(time.Time{})
				r.wantRelease(2, r.backups[1])

				r.restoreUntil(betweenReleaseAndBackup)
				r.wantRelease(1, r.backups[0])

				r.release(4, 0)
				r.wantUnmigrated("")
			})
		})
	}
}

func TestRestoreHasTheHotfixOfTheBackup(t *testing.T) {
	withRepository(t, func(r *backupRig) {
		hotfix := func(image string) {
			r.editByHand("s_db", func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = image })
			r.saveState()
		}

		r.release(1, 0)
		hotfix("v:7")
		r.saveVolume("s_data")
		hotfix("v:8")
		r.release(2, 0)

		r.wantMention(r.restoreUntil(time.Time{}).Notes, "which come back too: s_db (image)")
		r.want("s_db.1=7 s_web.1=1")

		// Without the state in between, nothing shows when the hotfixes came.
		r.saved = slices.Delete(r.saved, 1, 2)
		r.wantMention(r.restoreUntil(time.Time{}).Notes, "do not show whether s_db had further changes")
	})
}

func TestRestoredSecretHasTheValueOfTheBackup(t *testing.T) {
	withRepository(t, func(r *backupRig) {
		rotateTo := func(value string) {
			if _, err := r.control.RotateSecret(r.Context(), "s_key", []byte(value)); err != nil {
				r.Fatal(err)
			}
			r.pass()
			r.saveState()
		}

		r.release(1, 0)
		rotateTo("before")
		r.saveVolume("s_data")
		rotateTo("after")

		r.wantMention(lossesOf(r.restoreUntil(time.Time{}).Findings), "secret s_key has changed")
		id := r.task("s_web").Spec.ContainerSpec.Secrets[0].SecretID
		r.wantMention(string(plantest.Get[*cluster.SecretData](r.Swarm, id).Data), "before")
	})
}

func TestStackRestoreKeepsRestrictionsAndPausesGit(t *testing.T) {
	withRepository(t, func(r *backupRig) {
		r.release(1, 0, serving(80))
		r.saveVolume("s_data")
		r.release(2, 0, serving(80), labeled(cluster.LabelPublishFrom, "10.0.0.0/8"))
		r.Put(&cluster.Follow{ID: "s"})

		notes := r.restoreUntil(time.Time{}).Notes
		r.wantMention(notes, "s_db keeps its later port restrictions")
		r.wantMention(notes, "shoal stack sync s")
		r.wantMention(r.service("s_db").Spec.Labels, "10.0.0.0/8")
		r.wantMention(r.wantHistory("1=superseded 2=superseded 3=live").Reminders, "Git deployments are paused")
	})
}

func TestRemovedStackKeepsItsLastRestrictions(t *testing.T) {
	withRepository(t, func(r *backupRig) {
		r.release(1, 0, serving(80))
		r.saveVolume("s_data")
		r.saveState()
		r.release(2, 0, serving(80), labeled(cluster.LabelPublishFrom, "10.0.0.0/8"))
		r.removeEverything()

		r.restoreUntil(time.Time{})
		r.wantRelease(1, r.backups[0])
		r.wantMention(r.service("s_db").Spec.Labels, "10.0.0.0/8")
	})
}

func TestRemovedStackGetsItsGitDeploymentBack(t *testing.T) {
	for _, wasUnfollowed := range []bool{false, true} {
		withRepository(t, func(r *backupRig) {
			r.release(1, 0)
			r.saveVolume("s_data")
			follow := shoalapi.FollowRequest{URL: "git@git.test:cafe"}
			if err := r.stacks.Follow(r.Context(), "s", follow); err != nil {
				r.Fatal(err)
			}
			key := r.Store.Snapshot().SecretText("s_git_deploy_key")
			r.saveState()

			r.write(store.Delete(plantest.Get[*cluster.Follow](r.Swarm, "s")))
			if !wasUnfollowed { // the next state is from the middle of the removal
				if err := r.control.RemoveService(r.Context(), r.service("s_web").ID); err != nil {
					r.Fatal(err)
				}
			}
			r.saveState()
			r.removeEverything()

			notes := r.restoreUntil(time.Time{}).Notes
			f, follows := store.Get[*cluster.Follow](r.Store.Snapshot(), "s")
			hasKey := r.Store.Snapshot().SecretText("s_git_deploy_key") == key
			if want := !wasUnfollowed; follows != want || hasKey != want {
				r.Fatalf("got the Git deployment: %v, and its key: %v; want %v", follows, hasKey, want)
			}
			if wasUnfollowed {
				r.wantMention(notes, "no longer deploys from Git")
				return
			}

			r.wantMention(notes, "paused until you run 'shoal stack sync s'")
			if err := r.stacks.SyncFollow(r.Context(), "s", shoalapi.FollowSync{}); err != nil || !f.IsPaused {
				r.Errorf("got a pause: %v, and %v from a sync; want a pause that a sync ends", f.IsPaused, err)
			}
		})
	}
}

func TestAStackComesBackFromBackupsOfOneMoment(t *testing.T) {
	withRepository(t, func(r *backupRig) {
		r.release(1, 0, writingTo("s_wal", "24h"))
		for _, name := range []string{"s_data", "s_wal"} {
			plantest.Change(r.Swarm, r.volumeNamed(name).ID, func(v *cluster.Volume) {
				v.Settings.Backup = cluster.BackupSettings{Place: "far", Schedule: "@daily"}
			})
			r.saveVolume(name)
		}
		r.backups[0].At = r.backups[1].At

		r.release(2, 0, writingTo("s_wal", "24h"))
		r.saveVolume("s_data") // the upload of s_wal never ends

		r.wantMention(r.restoreUntil(time.Time{}).Notes, "may not start from the newer backups of s_data")
		r.wantRelease(1, r.backups[0])
		r.wantRelease(1, r.backups[1])
	})
}

func TestRestoredDumpWaitsToBeLoaded(t *testing.T) {
	withRepository(t, func(r *backupRig) {
		r.release(1, 0, writingTo("s_dump", ""))
		plantest.Change(r.Swarm, r.volumeNamed("s_dump").ID, func(v *cluster.Volume) {
			v.Settings.Backup = cluster.BackupSettings{Place: "far", Before: "dump"}
		})
		r.saveVolume("s_dump")

		_, err := r.stacks.RestoreStack(r.Context(), "s", shoalapi.StackRestore{Backup: &shoalapi.BackupPoint{}})
		r.wantMention(err, "--empty-volume s_data")

		r.wantMention(r.restoreUntil(time.Time{}, "s_data").NextSteps, "shoal volume backup s_dump")
		r.wantMention(homes.Problems(r.Store.Snapshot(), r.volumeNamed("s_dump"), r.Store.Now()), "restored dump")

		_, err = r.control.BackUpVolume(r.Context(), cluster.VolumeRequest{Volume: "s_dump"})
		if err != nil || r.volumeNamed("s_dump").HoldsDump {
			r.Errorf("a requested backup has not resumed the schedule: %v", err)
		}
	})
}

func TestRestoreFromBackupsIsRefused(t *testing.T) {
	withRepository(t, func(r *backupRig) {
		r.lead()
		beforeFirstDeploy := r.Store.Now()
		r.lead()
		r.release(1, 0)
		r.saveVolume("s_data")
		operator := roles.WithPerson(r.Context(), roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:s"}})

		before := r.Store.Index()
		wantError := func(ctx context.Context, stack string, point shoalapi.BackupPoint, want string) {
			r.Helper()
			_, err := r.stacks.RestoreStack(ctx, stack, shoalapi.StackRestore{Backup: &point})
			r.wantMention(err, want)
		}

		wantError(operator, "s", shoalapi.BackupPoint{}, "admin")
		wantError(r.Context(), "typo", shoalapi.BackupPoint{}, "found no backup of stack typo")
		wantError(r.Context(), "s", shoalapi.BackupPoint{At: beforeFirstDeploy}, "found no backup of stack s")
		wantError(r.Context(), "s", shoalapi.BackupPoint{From: "near"}, `no backup repository "near"`)
		r.backups[0].Incomplete = true
		wantError(r.Context(), "s", shoalapi.BackupPoint{}, "which the restore point lacks")

		if r.Store.Index() != before {
			r.Error("a refused restore has written something")
		}
	})
}
