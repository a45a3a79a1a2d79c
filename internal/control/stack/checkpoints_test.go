package stack_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// writingTo adds a mount, with the label for checkpoints unless keep is empty.
func writingTo(name, keep string) specOption {
	return func(s *swarm.ServiceSpec) {
		options := &mount.VolumeOptions{Labels: map[string]string{cluster.LabelStack: "s"}}
		if keep != "" {
			options.Labels[cluster.LabelCheckpoint] = keep
		}

		c := s.TaskTemplate.ContainerSpec
		c.Mounts = append(c.Mounts, mount.Mount{
			Type:          mount.TypeVolume,
			Source:        name,
			Target:        "/" + name,
			VolumeOptions: options,
		})
	}
}

// cafe returns a database with checkpoints, and a version of a site that migrates it.
func cafe(version int, dbOptions ...specOption) shoalapi.Submission {
	db := part("db", 1, append(dbOptions, writingTo("s_data", "24h"))...)
	return stackOf(db, part("web", version, migrating, dependingOn("db")))
}

func (r stackRig) volumeNamed(name string) *cluster.Volume {
	return slices.Collect(r.Store.Snapshot().VolumesByName(name))[0]
}

// answerFor reports that a volume's node has done all that its record asks for, or has failed with problem.
func (r stackRig) answerFor(name, problem string) {
	plantest.Change(r.Swarm, r.volumeNamed(name).ID, func(v *cluster.Volume) {
		report := cluster.VolumeReport{Epoch: v.Epoch}
		if v.Moving != nil {
			report.Move, report.Done, report.MoveErr = v.Moving.ID, cluster.StepLast, problem
		}
		for _, f := range v.Former {
			report.Aside = append(report.Aside, cluster.AsideData{Name: fmt.Sprint(v.Name, "@", f.Epoch), Epoch: f.Epoch})
		}
		for _, c := range v.Checkpoints {
			result := v.CheckpointReport(c.ID)
			if result.ID == "" {
				result = cluster.CheckpointReport{ID: c.ID, At: r.Store.Now(), Err: problem}
			}
			report.Checkpoints = append(report.Checkpoints, result)
		}
		v.Reports = map[string]cluster.VolumeReport{v.Home: report}
	})
	r.pass()
}

func (r stackRig) answerForAll() {
	for v := range store.List[*cluster.Volume](r.Store.Snapshot()) {
		r.answerFor(v.Name, "")
	}
}

// releaseCafe takes a submission through its checkpoint and its migration, which ends with the exit code.
func (r stackRig) releaseCafe(s shoalapi.Submission, code int) {
	r.Helper()
	r.submitAll(s)
	r.answerForAll()
	r.endMigration(code)
}

// endMigration also answers the health check that the rollout then asks of the database.
func (r stackRig) endMigration(code int) {
	r.Helper()
	r.end("s_web.pre", code)
	plantest.Change(r.Swarm, r.task("s_db").ID, func(t *cluster.Task) { t.Rechecked = t.Recheck })
	r.pass()
}

func (r stackRig) wantCheckpoints(history, want string) {
	r.Helper()
	var got []string
	for _, c := range r.wantHistory(history).Checkpoints {
		got = append(got, fmt.Sprint(c.Revision, " before ", c.Before))
	}
	if strings.Join(got, ", ") != want {
		r.Fatalf("got the checkpoints %q, want %q", got, want)
	}
}

func (r stackRig) wantMention(got any, want string) {
	r.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		r.Errorf("got %q, want it to contain %q", fmt.Sprint(got), want)
	}
}

func TestWhichDeploysTakeACheckpoint(t *testing.T) {
	for name, test := range map[string]struct {
		before, after string // the label
		web           shoalapi.SubmittedService
		want          string // the volumes with a checkpoint, and those for which the label is suggested
	}{
		"a migration":          {"1h", "1h", part("web", 1, migrating), "[s_data] []"},
		"a new image":          {"1h", "1h", part("web", 2), "[s_data] []"},
		"a variable":           {"1h", "1h", part("web", 1, withVariable("A=1")), "[s_data] []"},
		"more replicas":        {"1h", "1h", part("web", 1, withReplicas(2)), "[] []"},
		"the label is new":     {"", "1h", part("web", 2), "[s_data] []"},
		"the label is removed": {"1h", "", part("web", 2), "[s_data] []"},
		"no label":             {"", "", part("web", 1, migrating), "[s_data] []"},
		"turned off":           {"0", "0", part("web", 1, migrating), "[] []"},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("db", 1, writingTo("s_data", test.before)), part("web", 1))
				r.answerForAll()
				out := r.submit(part("db", 1, writingTo("s_data", test.after)), test.web)

				asked := r.volumeNamed("s_data").Checkpoints
				got := fmt.Sprint(out.Checkpointed, out.Unprotected)
				if got != test.want || len(asked) != len(out.Checkpointed) {
					r.Errorf("got %s and the checkpoints %+v, want %s", got, asked, test.want)
				}
				if len(asked) > 0 {
					r.want("s_db.1=1 s_web.1=1")
				}
			})
		})
	}
}

func TestChangedProjectFilesTakeACheckpoint(t *testing.T) {
	withFiles := func(content string) specOption {
		image := "swarm.alt/s/host@" + digest.FromString(content).String()
		return func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeImage, Source: image, Target: "/app"}}
		}
	}

	for name, test := range map[string]struct {
		newPart     func(string, int, ...specOption) shoalapi.SubmittedService
		files, want string
	}{
		"changed files":  {part, "files:2", "[s_data]"},
		"the same files": {part, "files:1", "[]"},
		"an older stack": {part, "files:2", "[s_data]"},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.pushAs(r.Context(), "files:1")
				r.pushAs(r.Context(), "files:2")

				db := test.newPart("db", 1, writingTo("s_data", "1h"))
				r.submit(db, test.newPart("web", 1, withFiles("files:1")))

				out := r.submit(db, test.newPart("web", 1, withFiles(test.files), withReplicas(2)))
				if got := fmt.Sprint(out.Checkpointed); got != test.want {
					r.Errorf("got a checkpoint of %s, want %s", got, test.want)
				}
			})
		})
	}
}

func TestChangedVariableTakesACheckpointButNeverRequiresIt(t *testing.T) {
	withStacks(t, func(r stackRig) {
		db := part("db", 1, writingTo("s_data", "1h"))
		r.submit(db, part("web", 1))
		r.answerForAll()

		out := r.submit(db, part("web", 1, withVariable("A=1")))
		r.wantMention(notesOf(out.Findings), "Takes a checkpoint of s_data if that is cheap, with a pause of up to 2s.")
		if got := r.volumeNamed("s_data").Checkpoints; len(got) != 1 || !got[0].IsForSettings || !got[0].IsDefault {
			r.Fatalf("got the checkpoints %+v, want a default one for settings", got)
		}

		r.answerFor("s_data", "it would copy 2GB")
		r.wantEnv("s_web", "A=1")
		r.wantMention(r.inspect(r.Context()).Revisions[1].NoCheckpoint, "it would copy 2GB")
	})
}

func TestPlanSaysWhichDataGetsACheckpoint(t *testing.T) {
	binding := func(source string, isReadOnly bool) specOption {
		return func(s *swarm.ServiceSpec) {
			m := mount.Mount{Type: mount.TypeBind, Source: source, Target: "/d"}
			m.ReadOnly = isReadOnly
			s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m}
		}
	}

	for name, test := range map[string]struct {
		data specOption
		want string
	}{
		"a default":          {writingTo("s_data", ""), "[Takes a checkpoint of s_data if that is cheap, with a pause"},
		"a label":            {writingTo("s_data", "1h"), "[Takes a checkpoint of s_data, with a pause of up to 2s.]"},
		"turned off":         {writingTo("s_data", "0"), "without a checkpoint of s_data: checkpoints are turned off"},
		"a host folder":      {binding("/srv/notes", false), "of /srv/notes: a folder of the host has no undo"},
		"a read-only folder": {binding("/srv/notes", true), "[]"},
		"a socket":           {binding("/var/run/docker.sock", false), "[]"},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("db", 1, test.data))
				r.answerForAll()
				r.wantMention(notesOf(r.submit(part("db", 2, test.data)).Findings), test.want)
			})
		})
	}
}

func TestUpdateOfOneServiceWarnsThatItTakesNoCheckpoint(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1, writingTo("s_data", "1h")))
		r.answerForAll()

		s := r.service("s_db")
		spec := cluster.CloneSpec(&s.Spec)
		withImage("v:2")(spec)
		out, err := r.control.UpdateService(r.Context(), s.ID, s.Version.Index, *spec, control.UpdateOptions{})
		if err != nil {
			r.Fatal(err)
		}
		r.wantMention(out.Warnings, "s_db starts other code without a checkpoint of s_data")
	})
}

func TestFailedCheckpointStopsTheDeploy(t *testing.T) {
	for want, fail := range map[string]func(stackRig){
		"no room": func(r stackRig) { r.answerFor("s_data", "no room") },
	} {
		withStacks(t, func(r stackRig) {
			r.releaseCafe(cafe(1), 0)
			r.submitAll(cafe(2))
			fail(r)
			r.want("s_db.1=1 s_web.1=1")
			reason := r.wantHistory("1=live 2=failed").Revisions[1].Reason
			r.wantMention(reason, want)
			r.wantMention(reason, "--allow no-checkpoint")

			allowed := cafe(2)
			allowed.Allow = []string{shoalapi.AllowNoCheckpoint}
			r.submitAll(allowed)
			fail(r)
			r.endMigration(0)
			r.wantMention(r.wantHistory("1=superseded 2=live").Revisions[1].Warnings, want)
			if left := r.volumeNamed("s_data").Checkpoints; len(left) > 0 {
				r.Errorf("got the checkpoints %+v, want none", left)
			}
		})
	}
}

func TestRetryKeepsTheCheckpointOfTheFailedMigration(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(cafe(1), 0)
		r.releaseCafe(cafe(2), 1)
		r.releaseCafe(cafe(2), 1)
		r.releaseCafe(cafe(3), 0)
		r.wantCheckpoints("1=superseded 2=failed 3=live", "1 before 2, 1 before 2, 1 before 3")

		first := r.volumeNamed("s_data").Checkpoints[0]
		if plan := r.goBack(r.Context(), shoalapi.StackRestore{To: 1, OnlyPlans: true}); plan.Point != first.ID {
			r.Errorf("going back takes the checkpoint %s, want the first, %s", plan.Point, first.ID)
		}
	})
}

func TestCheckpointKeepsItsRevision(t *testing.T) {
	withStacks(t, func(r stackRig) {
		for version := 1; version <= 12; version++ {
			r.releaseCafe(cafe(version), 0)
		}

		history := strings.ReplaceAll("1 2 3 4 5 6 7 8 9 10 11 12=live", " ", "=superseded ")
		if got := r.wantHistory(history).Checkpoints; len(got) != 11 {
			r.Fatalf("got the checkpoints %+v, want all eleven", got)
		}

		r.passAfter(24 * time.Hour)
		r.releaseCafe(cafe(13), 0)
		history = strings.ReplaceAll("4 5 6 7 8 9 10 11 12 13=live", " ", "=superseded ")
		r.wantCheckpoints(history, "11 before 12, 12 before 13")
	})
}

func TestPlainRollbackSaysThatTheMigrationStays(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.releaseCafe(cafe(1), 0)
		r.releaseCafe(cafe(2), 0)

		out, err := r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{})
		if err != nil {
			r.Fatal(err)
		}
		if len(lossesOf(out.Findings)) != 1 || lossesOf(out.Findings)[0].Severity != shoalapi.SeverityQuestion {
			r.Errorf("got the losses %+v, want one question", lossesOf(out.Findings))
		}
		r.wantMention(notesOf(out.Findings), "This undoes revision 2.")
		r.wantMention(notesOf(out.Findings), "without a checkpoint of s_data: a rollback takes none")
		r.wantMention(warningsOf(out.Findings), "the migration of revision 2 stays")
		r.wantMention([]string{lossesOf(out.Findings)[0].Remedy.Text}, "shoal stack rollback --with-data --to 1 s")
	})
}

func TestPlainRollbackAsksOnlyIfALaterVersionHasHadTheData(t *testing.T) {
	for name, test := range map[string]struct {
		db   int
		want string
	}{
		"only the site is new": {1, "[]"},
		"the database is new":  {2, "may not be able to read what a later version of s_db has written"},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("db", 1, mounting("data")), part("web", 1))
				r.submit(part("db", test.db, mounting("data")), part("web", 2))

				out, err := r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{})
				if err != nil {
					r.Fatal(err)
				}
				r.wantMention(lossesOf(out.Findings), test.want)
			})
		})
	}
}
