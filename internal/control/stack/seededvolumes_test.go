package stack_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/lib/strlist"
)

func filesID(version int) string { return digest.FromString(fmt.Sprint(version)).String() }

// uploadFiles gives the swarm two versions of the project's files.
func (r stackRig) uploadFiles() {
	var holders []string
	for n := range store.List[*cluster.Node](r.Store.Snapshot()) {
		holders = append(holders, n.ID)
	}
	for _, version := range []int{1, 2} {
		r.write(store.Create(&cluster.Image{ID: filesID(version), Stack: "s", Holders: holders}))
	}
}

// seeding mounts a volume that gets a version of the project's files.
func seeding(volume string, version int, isReadOnly bool) specOption {
	return func(s *swarm.ServiceSpec) {
		from := "/.shoal/" + volume
		labels := map[string]string{cluster.LabelFill: from, cluster.LabelCheckpoint: "0"}
		options := &mount.VolumeOptions{Labels: labels}
		withMount(mount.Mount{
			Type: mount.TypeVolume, Source: volume, Target: "/app", ReadOnly: isReadOnly, VolumeOptions: options,
		})(s)

		image := cluster.StackImageName("s", "files") + "@" + filesID(version)
		withMount(mount.Mount{Type: mount.TypeImage, Source: image, Target: from, ReadOnly: true})(s)
	}
}

// withCompatibleData spares a service the write check, whose scans no node answers here.
func withCompatibleData(is bool) specOption { return labeled(cluster.LabelCompatible, fmt.Sprint(is)) }

func historyAfterFailure(hasStayed bool) string {
	if hasStayed {
		return "1=superseded 2=failed"
	}
	return "1=live 2=failed"
}

func (r stackRig) crashWith(service string, writes cluster.Writes) {
	r.Helper()
	r.reportAs(service, swarm.TaskStateStarting, func(t *cluster.Task) {
		writes.IsFinal = true
		t.Notes = cluster.NewTaskNotes(&writes, nil)
		t.Finding = &cluster.Finding{Kind: cluster.FindingOutOfMemory, Message: "the cause"}
		t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateFailed, Err: "exit 1"}, r.Store.Now())
	})
}

func TestServicesOfOneSeededVolumeStayTogether(t *testing.T) {
	for name, c := range map[string]struct {
		volume     string // web's
		files      int    // their version in the failed release
		isReadOnly bool
		action     swarm.FailureAction
		hasLogged  bool
		want       string
	}{
		"a writer":           {"s_files", 2, false, "", true, "[s_web s_worker]"},
		"a reader":           {"s_files", 2, true, "", true, "[s_web s_worker]"},
		"a failure action":   {"s_files", 2, true, swarm.UpdateFailureActionRollback, true, "[s_web s_worker]"},
		"both may go back":   {"s_files", 2, false, "", false, "[]"},
		"both, by an action": {"s_files", 2, true, swarm.UpdateFailureActionRollback, false, "[]"},
		"the same files":     {"s_files", 1, false, "", true, "[s_worker]"},
		"another volume":     {"s_other", 2, false, "", true, "[s_worker]"},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			action := func(*swarm.ServiceSpec) {}
			if c.action != "" {
				action = onFailure(c.action)
			}

			r.uploadFiles()
			r.submit(part("web", 1, seeding(c.volume, 1, c.isReadOnly), action),
				part("worker", 1, seeding("s_files", 1, false)))
			seed := seeding(c.volume, c.files, c.isReadOnly)
			r.submit(part("web", 2, seed, action, stalling, withCompatibleData(true)),
				part("worker", 2, seeding("s_files", c.files, false), withCompatibleData(!c.hasLogged)))
			if c.hasLogged {
				r.reportAs("s_worker", swarm.TaskStateRunning, func(t *cluster.Task) {
					log := &cluster.Writes{Volumes: []string{"s_files"}, Appended: []string{"s_files"}}
					t.Notes, t.RunningAt = cluster.NewTaskNotes(log, nil), r.Store.Now()
				})
			}
			r.crashWith("s_web", cluster.Writes{})

			o := r.wantFailure(historyAfterFailure(c.hasLogged), "the cause")
			webStays := strings.Contains(c.want, "s_web")
			hasNewImage := cluster.ImageOf(&r.service("s_web").Spec) == "v:2"
			isExplained := strings.Contains(o.Reason, "s_web stays with s_worker")
			if fmt.Sprint(o.Stayed) != c.want || hasNewImage != webStays || isExplained != webStays {
				r.Errorf("got %+v, and web has the new image: %t; want %s to stay", o, hasNewImage, c.want)
			}
		})
	}
}

func TestAServiceThatIsLeftWithAFailedRevisionsFilesIsNamed(t *testing.T) {
	for name, written := range map[string][]string{"web stays": {"s_files"}, "web goes back": nil} {
		withStallingTasks(t, name, func(r stackRig) {
			old, next := seeding("s_files", 1, false), seeding("s_files", 2, false)
			r.uploadFiles()
			r.submit(part("web", 1, old), part("worker", 1, old, dependingOn("web")))
			r.submit(part("web", 2, next, stalling, withCompatibleData(written == nil)),
				part("worker", 2, next, dependingOn("web")))
			r.crashWith("s_web", cluster.Writes{Volumes: written})

			o := r.wantFailure(historyAfterFailure(written != nil), "the cause")
			if strings.Contains(o.Reason, "s_worker was not updated") != (written != nil) {
				r.Errorf("got the reason %q, want it to name the worker only if web stays", o.Reason)
			}
			if written != nil {
				r.wantOutdated("s_worker")
			} else {
				r.wantOutdated()
			}
		})
	}
}

// wantOutdated compares the services whose tasks are told to leave the folder's files as they are.
func (r stackRig) wantOutdated(want ...string) {
	r.Helper()
	var got []string
	snap := r.Store.Snapshot()
	for _, s := range snap.StackServices("s") {
		for task := range snap.TasksByService(s.ID) {
			if sent := new(readiness.Cache).ForTask(snap, task); sent != nil && len(sent.OutdatedFiles) > 0 {
				got = strlist.AddSorted(got, s.Spec.Name)
			}
		}
	}
	if !slices.Equal(got, want) {
		r.Errorf("got outdated files in %v, want them in %v", got, want)
	}
}

func TestAServiceOutsideADeployBringsNoEarlierFiles(t *testing.T) {
	withStacks(t, func(r stackRig) {
		deploy := func(parts ...shoalapi.SubmittedService) { r.submitAll(shoalapi.Submission{Services: parts}) }
		sharing := func(name string, files int) shoalapi.SubmittedService {
			return part(name, 1, seeding("s_files", files, false))
		}
		rollBackTo := func(number int) {
			if _, err := r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{To: number}); err != nil {
				r.Fatal(err)
			}
			r.pass()
		}

		r.uploadFiles()
		deploy(sharing("web", 1), sharing("worker", 1), part("db", 1, seeding("s_other", 1, false)))
		deploy(sharing("web", 1))
		r.wantOutdated()

		deploy(sharing("web", 2))
		r.wantOutdated("s_worker")
		deploy(part("db", 2, seeding("s_other", 1, false)))
		r.wantOutdated("s_worker")

		rollBackTo(1)
		r.wantOutdated()
		rollBackTo(2)
		r.wantOutdated("s_worker")

		deploy(sharing("web", 2), sharing("worker", 2))
		r.wantOutdated()
	})
}

func TestOneServiceDoesNotTakeASharedFolderBack(t *testing.T) {
	for name, c := range map[string]struct {
		volume      string // the worker's
		files       int    // their version in the second release
		wantRefusal bool
	}{
		"other files":    {"s_files", 2, true},
		"the same files": {"s_files", 1, false},
		"another volume": {"s_other", 2, false},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			r.uploadFiles()
			r.submit(part("web", 1, seeding("s_files", 1, false)), part("worker", 1, seeding(c.volume, 1, false)))
			r.submit(part("web", 2, seeding("s_files", c.files, false)),
				part("worker", 2, seeding(c.volume, c.files, false)))

			s, back := r.service("s_worker"), control.UpdateOptions{Rollback: "previous"}
			_, err := r.control.UpdateService(r.Context(), s.ID, s.Version.Index, s.Spec, back)
			if (err != nil) != c.wantRefusal || (err != nil && !strings.Contains(err.Error(), "s_web uses its files")) {
				r.Errorf("got the error %v, want a refusal: %t", err, c.wantRefusal)
			}
		})
	}
}

func TestAWorkingServerKeepsASharedFolderAfterAMigration(t *testing.T) {
	withStallingTasks(t, "a worker fails", func(r stackRig) {
		old, next := seeding("s_files", 1, false), seeding("s_files", 2, false)
		r.uploadFiles()
		r.submit(part("web", 1, old), part("worker", 1, old))
		r.submit(part("web", 2, next, migrating, withCompatibleData(true)),
			part("worker", 2, next, stalling, withCompatibleData(true)))
		r.end("s_web.pre-start.1", 0)
		r.reportAs("s_web", swarm.TaskStateRunning, func(t *cluster.Task) {
			t.Sockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:80")}}
		})
		r.crashWith("s_worker", cluster.Writes{})

		o := r.wantFailure(historyAfterFailure(true), "s_worker stays with s_web")
		if image := cluster.ImageOf(&r.service("s_web").Spec); image != "v:2" || fmt.Sprint(o.Working) != "[s_web]" {
			r.Errorf("got %+v, and web has the image %s; want web to stay because it works", o, image)
		}
	})
}

func TestAFailedMigrationsFilesLeaveTheSeededVolume(t *testing.T) {
	for name, c := range map[string]struct {
		restart swarm.RestartPolicyCondition
		action  swarm.FailureAction
		// wantReplicas is the migration's number.
		wantReplicas uint64
	}{
		"by the automatic rollback": {swarm.RestartPolicyConditionNone, "", 1},
		"although it would retry":   {swarm.RestartPolicyConditionOnFailure, "", 0},
		"by stack rollback":         {swarm.RestartPolicyConditionNone, swarm.UpdateFailureActionPause, 0},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			policy := func(s *swarm.ServiceSpec) {
				s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: c.restart}
				if c.action != "" {
					onFailure(c.action)(s)
				}
			}
			deploy := func(files int) *shoalapi.Submitted {
				seed := seeding("s_files", files, false)
				return r.planShowing("", pinnedPart("migrate", 1, seed, policy, stalling),
					pinnedPart("web", 1, seed, dependingOn("migrate:service_completed_successfully")))
			}

			r.uploadFiles()
			out := deploy(1)
			isEarlyFiles := func(l shoalapi.Limitation) bool { return l.Kind == "early-files" }
			if !slices.ContainsFunc(out.Limitations, isEarlyFiles) {
				r.Errorf("got the limitations %+v, want early-files among them", out.Limitations)
			}
			r.reportAs("s_migrate", swarm.TaskStateStarting, func(t *cluster.Task) {
				t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateComplete}, r.Store.Now())
			})

			deploy(2)
			r.crashWith("s_migrate", cluster.Writes{})
			o := r.wantFailure(historyAfterFailure(c.action != ""), "s_migrate")
			if strings.Contains(o.Reason, "s_web was not updated") != (c.action != "") {
				r.Errorf("got the reason %q, want it to name web only if nothing goes back", o.Reason)
			}
			if c.action != "" {
				r.rollBackStack()
			}

			if stack, err := r.stacks.Stack(r.Context(), "s", false); err != nil || len(stack.ChangesByHand) > 0 {
				r.Errorf("got %+v and the error %v, want no changes by hand", stack, err)
			}

			web := r.service("s_web")
			volume := datasafety.FindReseededVolume(r.Store.Snapshot(), web)
			if web.Spec.TaskTemplate.ForceUpdate == 0 || volume != "" {
				r.Errorf("web has %d forced updates, and other files in %q; want a new task with its own files",
					web.Spec.TaskTemplate.ForceUpdate, volume)
			}
			if got := r.service("s_migrate").Replicas(); uint64(got) != c.wantReplicas {
				r.Errorf("the migration has %d replicas, want %d", got, c.wantReplicas)
			}
		})
	}
}

func TestAnOldTaskIsNotLeftWithAFailedRevisionsFiles(t *testing.T) {
	startingFirst := func(s *swarm.ServiceSpec) {
		s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
	}

	for name, c := range map[string]struct {
		files       int // their version in the failed release
		hasHook     bool
		wantRestart bool
	}{
		"a task fails":   {2, false, true},
		"a hook fails":   {2, true, true},
		"the same files": {1, false, false},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			r.uploadFiles()
			r.submit(part("web", 1, seeding("s_files", 1, true), startingFirst))
			if seed := seeding("s_files", c.files, true); c.hasHook {
				r.submit(part("web", 2, seed, startingFirst, migrating))
				r.end("s_web.pre-start.1", 1)
			} else {
				r.submit(part("web", 2, seed, startingFirst, stalling))
				r.crashWith("s_web", cluster.Writes{})
			}

			r.wantHistory("1=live 2=failed")
			r.want("s_web.1=1")
			if n := r.service("s_web").Spec.TaskTemplate.ForceUpdate; (n > 0) != c.wantRestart {
				r.Errorf("web has %d forced updates, want a restart: %t", n, c.wantRestart)
			}
		})
	}
}

func TestARollbackNamesTheSeededVolumesThatItChanges(t *testing.T) {
	for name, files := range map[string]int{"the same files": 1, "other files": 2} {
		withStallingTasks(t, name, func(r stackRig) {
			r.uploadFiles()
			r.submit(part("web", 1, seeding("s_files", 1, false)))
			r.submit(part("web", 2, seeding("s_files", files, false)))

			out, err := r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{})
			if err != nil {
				r.Fatal(err)
			}
			notes := fmt.Sprint(notesOf(out.Findings))
			if strings.Contains(notes, "In s_files, the files") != (files == 2) {
				r.Errorf("got the notes %s, want them to name the volume only if its files change", notes)
			}
		})
	}
}
