package stack_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/tagcheck"
)

func withImage(image string) specOption {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = image }
}

func adding(variable string) specOption {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Env = append(s.TaskTemplate.ContainerSpec.Env, variable)
	}
}

// rereading returns what `env set` submits: the live revision's files, read with other variables.
func (r stackRig) rereading(parts ...shoalapi.SubmittedService) (s shoalapi.Submission) {
	r.Helper()
	for _, revision := range r.inspect(r.Context()).Revisions {
		if revision.WasLive {
			s.BasedOn = revision.Number
		}
	}

	s.Services = parts
	return s
}

func (r stackRig) changeVariable(parts ...shoalapi.SubmittedService) *shoalapi.Submitted {
	r.Helper()
	return r.submitAll(r.rereading(parts...))
}

func (r stackRig) inspect(ctx context.Context) *shoalapi.Stack {
	r.Helper()
	stack, err := r.stacks.Stack(ctx, "s", false)
	if err != nil {
		r.Fatal(err)
	}
	return stack
}

func (r stackRig) editByHand(name string, edits ...specOption) {
	r.Helper()
	for _, edit := range edits {
		r.updateByHand(name, edit)
		r.pass()
	}
}

// wantChanges compares manual changes, as SERVICE:WHAT. A plus marks those that are kept.
func (r stackRig) wantChanges(changes []shoalapi.HandChange, want string) {
	r.Helper()
	var got []string
	for _, c := range changes {
		what := string(c.Kind)
		if c.Kind == shoalapi.DriftSetting {
			what = c.Setting + strings.Join(c.Names, ",")
		}
		got = append(got, map[bool]string{true: "+"}[c.IsKept]+strings.TrimPrefix(c.Service, "s_")+":"+what)
	}
	if strings.Join(got, " ") != want {
		r.Errorf("got the changes by hand %q, want %q", got, want)
	}
}

func (r stackRig) wantPending(want string) {
	r.Helper()
	r.wantChanges(r.inspect(r.Context()).ChangesByHand, want)
}

func (r stackRig) wantEnv(service, want string) {
	r.Helper()
	if got := strings.Join(r.service(service).Spec.TaskTemplate.ContainerSpec.Env, " "); got != want {
		r.Errorf("got the variables %q of %s, want %q", got, service, want)
	}
}

// shop returns three services, of which only web has a variable.
func shop(version int, variable string) []shoalapi.SubmittedService {
	return []shoalapi.SubmittedService{
		part("api", version), part("mailer", version), part("web", version, withVariable(variable)),
	}
}

// duringIncident runs a test on a shop at its second revision, with a hotfix, a stop and more replicas.
func duringIncident(t *testing.T, test func(stackRig)) {
	withStacks(t, func(r stackRig) {
		r.submit(shop(1, "V=1")...)
		r.submit(shop(2, "V=1")...)
		r.editByHand("s_api", withImage("v:fix"))
		r.editByHand("s_mailer", withReplicas(0))
		r.editByHand("s_web", withReplicas(2), adding("DEBUG=1"))
		test(r)
	})
}

const incident = "api:image mailer:stopped web:replicas web:environmentDEBUG"

func TestVariableChangeKeepsChangesByHand(t *testing.T) {
	duringIncident(t, func(r stackRig) {
		api := r.service("s_api").Version
		for _, variable := range []string{"V=2", "V=3"} {
			out := r.changeVariable(shop(2, variable)...)
			r.wantChanges(out.ChangesByHand, "+"+strings.ReplaceAll(incident, " ", " +"))
			r.want("s_api.1=fix s_web.1=2 s_web.2=2")
			r.wantEnv("s_web", variable+" DEBUG=1")
			r.wantPending(incident)
		}
		if got := r.service("s_api").Version; got != api {
			r.Errorf("got version %v of s_api, want it untouched at %v", got, api)
		}

		// The revision has the rendered specs, so their deploy makes no new one.
		r.wantChanges(r.submit(shop(2, "V=3")...).ChangesByHand, incident)
		r.wantHistory("1=superseded 2=superseded 3=superseded 4=live")
		r.want("s_api.1=2 s_mailer.1=2 s_web.1=2")
		r.wantPending("")
	})
}

func TestVariableWinsInItsOwnFieldButStartsNothing(t *testing.T) {
	duringIncident(t, func(r stackRig) {
		web := part("web", 2, withVariable("V=1"), adding("DEBUG=2"), withReplicas(3))
		out := r.changeVariable(part("api", 3), part("mailer", 2, withReplicas(4)), web)
		r.wantChanges(out.ChangesByHand, "api:image +mailer:stopped web:replicas web:environmentDEBUG")
		r.want("s_api.1=3 s_web.1=2 s_web.2=2 s_web.3=2")
		r.wantPending("mailer:stopped")
	})
}

func TestAutomaticRollbackReturnsToTheHotfix(t *testing.T) {
	withStallingTasks(t, "", func(r stackRig) {
		r.submit(part("web", 1))
		r.editByHand("s_web", withImage("v:fix"))
		r.changeVariable(part("web", 1, stalling))
		r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingNoProgram)
		r.want("s_web.1=fix")
		r.wantPending("web:image")
	})
}

func TestVariableChangeLeavesServicesAddedOrRemovedByHand(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(shop(1, "V=1")...)
		if err := r.control.RemoveService(r.Context(), "s_api"); err != nil {
			r.Fatal(err)
		}
		r.deploy("s_debug", 1, func(s *swarm.ServiceSpec) { s.Labels = inStack("s") })

		for _, variable := range []string{"V=2", "V=3"} {
			r.wantChanges(r.changeVariable(shop(1, variable)...).ChangesByHand, "+api:removed +debug:added")
			r.want("s_debug.1=1 s_mailer.1=1 s_web.1=1")
			r.wantPending("api:removed")
		}
		r.wantChanges(r.submit(shop(1, "V=3")...).ChangesByHand, "api:removed debug:added")
	})
}

func TestRevisionRecordsNothingThatItsAuthorMayNotDeploy(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(shop(1, "V=1")...)
		if err := r.control.RemoveService(r.Context(), "s_api"); err != nil {
			r.Fatal(err)
		}

		parts := shop(1, "V=2")
		parts[0].Spec.TaskTemplate.ContainerSpec.CapabilityAdd = []string{"CAP_SYS_ADMIN"}
		r.wantRefusal(r.asOperator(), r.rereading(parts...), "needs an admin")

		// Nor may an admin's command record what an operator's variable has asked for.
		r.storeDir(r.asOperator(), "/etc")
		s := r.readingDir(parts...)
		s.BasedOn = 1
		r.wantRefusal(r.asAdmin(), s, "anna has stored variable DIR")
	})
}

func TestVariableCannotWidenARestrictionUnlessAllowed(t *testing.T) {
	withStacks(t, func(r stackRig) {
		from := func(list string) specOption { return labeled(cluster.LabelPublishFrom, list) }
		wantList := func(want string) {
			r.Helper()
			if got := r.service("s_web").Spec.Labels[cluster.LabelPublishFrom]; got != want {
				r.Errorf("got the allowlist %q, want %q", got, want)
			}
		}

		r.submit(part("web", 1, serving(80), from("10.0.0.0/8")))
		r.editByHand("s_web", from("10.1.0.0/16"))
		out := r.changeVariable(part("web", 1, serving(80), from("192.0.2.0/24")))
		r.wantMention(warningsOf(out.Findings), "--allow restrictions")
		wantList("10.1.0.0/16")

		allowed := r.rereading(part("web", 1, serving(80), from("198.51.100.0/24")))
		allowed.Allow = []string{shoalapi.AllowRestrictions}
		r.submitAll(allowed)
		wantList("198.51.100.0/24")
	})
}

func TestCredentialsDoNotGoToTheRegistryOfAHotfix(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1))
		r.editByHand("s_web", withImage("other.test/v:fix"))

		web := part("web", 1, withVariable("V=2"))
		web.Login = "eyJ1c2VybmFtZSI6ImFubiIsInBhc3N3b3JkIjoicHcifQ==" // ann:pw
		r.changeVariable(web)
		if login, _ := r.Store.Snapshot().EncodedLogins(r.service("s_web").ID, "other.test/v:fix"); login != "" {
			r.Errorf("got the credentials %q for other.test, want none", login)
		}
	})
}

func TestRollbackKeepsAStopAndTheReplicas(t *testing.T) {
	duringIncident(t, func(r stackRig) {
		out, err := r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{})
		if err != nil {
			r.Fatal(err)
		}

		r.pass()
		r.wantChanges(out.ChangesByHand, "api:image +mailer:stopped +web:replicas web:environmentDEBUG")
		r.want("s_api.1=1 s_web.1=1 s_web.2=1")
		r.wantEnv("s_web", "V=1")
		r.wantPending("mailer:stopped web:replicas")
	})
}

func TestVariableChangeAfterARollbackRunsNoOldMigration(t *testing.T) {
	withStacks(t, func(r stackRig) {
		release := func(version int, variable string) []shoalapi.SubmittedService {
			waiting := dependingOn("migrate:service_completed_successfully")
			web := part("web", version, withVariable(variable), waiting)
			return []shoalapi.SubmittedService{part("migrate", version, runningOnce, withVariable(variable)), web}
		}
		for version := 1; version <= 2; version++ {
			r.submit(release(version, "V=1")...)
			r.end("s_migrate.1", 0)
		}

		r.rollBackStack()
		r.changeVariable(release(1, "V=2")...)
		r.want("s_web.1=1")
		r.wantHistory("1=superseded 2=superseded 3=superseded 4=live")
		r.wantPending("")
	})
}

func TestRollbackTakesAnotherCountAndWidensIfAllowed(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, serving(80)))
		r.submit(part("web", 2, serving(80), withReplicas(2)))
		r.editByHand("s_web", withReplicas(3), labeled(cluster.LabelPublishFrom, "none"))

		request := shoalapi.Rollback{Allow: []string{shoalapi.AllowRestrictions, shoalapi.UnlockPrefix + "8080/tcp"}}
		out, err := r.stacks.RollBackStack(r.Context(), "s", request)
		if err != nil {
			r.Fatal(err)
		}

		r.pass()
		r.wantChanges(out.ChangesByHand, "web:restriction web:replicas")
		r.want("s_web.1=1")
	})
}

func TestRollbackWithDataAndChangesByHand(t *testing.T) {
	for name, c := range map[string]struct {
		db, web uint64
		want    string
	}{
		"one is stopped":  {1, 0, "+web:restriction +web:stopped"},
		"all are stopped": {0, 0, "db:stopped +web:restriction web:stopped"},
		"scaled":          {1, 2, "+web:restriction +web:replicas"},
	} {
		t.Run(name, func(t *testing.T) {
			afterBadRelease(t, func(r stackRig) {
				r.updateByHand("s_web", labeled(cluster.LabelEgress, "none"))
				r.updateByHand("s_web", withReplicas(c.web))
				r.editByHand("s_db", withReplicas(c.db))

				plan := r.goBack(r.Context(), shoalapi.StackRestore{})
				r.wantChanges(plan.ChangesByHand, c.want)
				r.wantMention(plan.Notes, "s_web keeps its later egress list")
				r.answerForAll()
				r.answerForAll()

				web, wanted := r.service("s_web"), max(c.web, 1-c.db)
				hasList := web.Spec.Labels[cluster.LabelEgress] != ""
				if cluster.ImageOf(&web.Spec) != "v:1" || web.Replicas() != wanted || !hasList {
					r.Errorf("got %+v, want v:1 with %d replicas and the egress list", web.Spec, wanted)
				}
			})
		})
	}
}

func TestHotfixOutlastsAnImageUpdateAsAChangeByHand(t *testing.T) {
	withStacks(t, func(r stackRig) {
		follows := labeled(cluster.LabelImageCheck, "1h")
		r.submit(part("api", 1), part("web", 1, follows))
		r.editByHand("s_api", withImage("v:fix"))
		r.editByHand("s_web", adding("DEBUG=1"))

		found := tagcheck.Finding{Service: r.service("s_web"), Digest: "sha256:" + strings.Repeat("2", 64)}
		if err := r.stacks.FollowTags(r.Context(), []tagcheck.Finding{found}); err != nil {
			r.Fatal(err)
		}
		r.pass()
		r.wantPending("api:image web:environmentDEBUG")

		updated := part("web", 1, follows, withImage("v:1@"+found.Digest))
		r.changeVariable(part("api", 1, withVariable("V=2")), updated)
		r.want("s_api.1=fix s_web.1=1@" + found.Digest)
		r.wantEnv("s_web", "DEBUG=1")
	})
}

func TestHotfixedServiceRejoinsTheImageOfItsTag(t *testing.T) {
	withStacks(t, func(r stackRig) {
		follows := labeled(cluster.LabelImageCheck, "1h")
		r.submit(part("web", 1, follows), part("worker", 1, follows))
		r.editByHand("s_worker", withImage("v:fix"))

		found := tagcheck.Finding{Service: r.service("s_web"), Digest: "sha256:" + strings.Repeat("2", 64)}
		if err := r.stacks.FollowTags(r.Context(), []tagcheck.Finding{found}); err != nil {
			r.Fatal(err)
		}
		r.pass()
		r.reportAs("s_worker", swarm.TaskStateRunning, func(t *cluster.Task) { t.Rechecked = t.Recheck })
		r.wantHistory("1=superseded 2=live")

		// The file's tag is unchanged, so the client passes on the images that the services have.
		web := part("web", 1, follows, withImage("v:1@"+found.Digest))
		worker := part("worker", 1, follows, withImage("v:fix"))
		web.HasLiveImage, worker.HasLiveImage = true, true
		r.submit(web, worker)
		r.want("s_web.1=1@" + found.Digest + " s_worker.1=1@" + found.Digest)
	})
}

func TestDeployOfOneServiceNamesAndKeepsTheOthersChanges(t *testing.T) {
	duringIncident(t, func(r stackRig) {
		out := r.submitAll(shoalapi.Submission{Services: shop(3, "V=1")[2:]})
		r.wantChanges(out.ChangesByHand, "+api:image +mailer:stopped web:replicas web:environmentDEBUG")
		r.wantPending("api:image mailer:stopped")
	})
}

func TestLeftoversOfAFailedRevisionAreNoChangesByHand(t *testing.T) {
	withStallingTasks(t, "paused", func(r stackRig) {
		pauses := onFailure(swarm.UpdateFailureActionPause)
		r.submit(part("web", 1, pauses))
		r.changeVariable(part("web", 1, pauses, stalling))
		r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingNoProgram)
		r.wantEnv("s_web", "STALL=1")
		r.wantPending("")

		r.changeVariable(part("web", 1, pauses)) // the user takes the value back
		r.wantEnv("s_web", "")
	})

	withStallingTasks(t, "new program on its data", func(r stackRig) {
		r.submit(part("db", 1, mounting("s_data")), part("web", 1))
		r.submit(part("db", 2, mounting("s_data")), part("web", 2, stalling))
		r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingNoProgram)
		r.passWithoutScans()
		r.want("s_db.1=2 s_web.1=1")
		r.wantPending("")

		r.editByHand("s_web", withImage("v:2")) // a person may choose what was rolled back
		r.wantPending("web:image")

		out := r.changeVariable(part("db", 1, mounting("s_data")), part("web", 1, labeled("v", "2")))
		r.wantMention(warningsOf(out.Findings), "s_db keeps the code of a failed revision")
		r.want("s_db.1=2 s_web.1=2")
	})
}

func TestDeployOfTheOldImageWarnsOfUpgradedData(t *testing.T) {
	for name, version := range map[string]int{"reverted": 1, "unchanged": 2, "fixed": 3} {
		withStallingTasks(t, name, func(r stackRig) {
			r.submit(part("db", 1, mounting("s_data")), part("web", 1))
			r.submit(part("db", 2, mounting("s_data")), part("web", 2, stalling))
			r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingNoProgram)
			r.passWithoutScans()

			out := r.submit(part("db", version, mounting("s_data")), part("web", 1))
			hasWarned := strings.Contains(strings.Join(warningsOf(out.Findings), "\n"),
				"s_db returns to its earlier code")
			if hasWarned != (name == "reverted") {
				r.Errorf("got the warnings %q, want one about the data only for the earlier image", out.Findings)
			}
		})
	}
}

// If the retry forgot that the database has stayed, its image would pass for a hotfix, which the next deploy undoes.
func TestRetryOfAFailedRevisionRemembersWhatHasStayed(t *testing.T) {
	withStallingTasks(t, "the retry fails too", func(r stackRig) {
		r.submit(part("db", 1, mounting("s_data")), part("web", 1))
		for range 2 {
			r.submit(part("db", 2, mounting("s_data")), part("web", 2, stalling))
			r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingNoProgram)
			r.passWithoutScans()
		}

		r.want("s_db.1=2 s_web.1=1")
		r.wantPending("")
		if o := r.wantFailure("1=superseded 2=failed", ""); !slices.Equal(o.Stayed, []string{"s_db"}) {
			r.Errorf("got %q as the services that have stayed, want s_db", o.Stayed)
		}
	})
}

func TestRotationAndRestartAreNoChangesByHand(t *testing.T) {
	withStacks(t, func(r stackRig) {
		s := stackOf(part("web", 1, readingKey))
		s.Secrets = keyOfStack("old")
		r.submitAll(s)

		rotated, err := r.control.RotateSecret(r.Context(), "s_key", []byte("new"))
		if err != nil {
			r.Fatal(err)
		}
		r.editByHand("s_web", func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })
		r.wantPending("")

		r.changeVariable(part("web", 1, readingKey, withVariable("V=2")))
		if got := r.service("s_web").Spec.TaskTemplate.ContainerSpec.Secrets[0].SecretID; got != rotated.ID {
			r.Errorf("got the version %s of the secret, want the rotated %s", got, rotated.ID)
		}
	})
}

func TestChangeByHandNamesItsAuthorAndHidesNamesFromViewers(t *testing.T) {
	withStacks(t, func(r stackRig) {
		as := func(name string, grant cluster.Grant) context.Context {
			return roles.WithPerson(r.Context(), roles.Person{Name: name, Grants: []cluster.Grant{grant}})
		}

		r.submit(shop(1, "V=1")...)
		old := r.service("s_web")
		edited := cluster.CloneSpec(&old.Spec)
		adding("DEBUG=1")(edited)
		_, err := r.control.UpdateService(r.asOperator(), old.ID, old.Version.Index, *edited, control.UpdateOptions{})
		if err != nil {
			r.Fatal(err)
		}

		at := time.Now()
		r.pass()
		if _, err := r.stacks.SubmitStack(as("bob", "operator:s"), "s", r.rereading(shop(1, "V=2")...)); err != nil {
			r.Fatal(err)
		}
		r.pass()

		for grant, names := range map[cluster.Grant][]string{"operator:s": {"DEBUG"}, "viewer:s": nil} {
			got := r.inspect(as("eve", grant)).ChangesByHand
			if len(got) != 1 || got[0].Who != "anna" || !got[0].At.Equal(at) || !slices.Equal(got[0].Names, names) {
				r.Errorf("%s got %+v, want anna's change at %v with the names %v", grant, got, at, names)
			}
		}
	})
}

func TestDeployOfTheRestoredSecretKeepsTheTasks(t *testing.T) {
	withStacks(t, func(r stackRig) {
		deploy := func(value string) {
			s := stackOf(part("web", 1, readingKey))
			s.Secrets = keyOfStack(value)
			r.submitAll(s)
		}

		deploy("one")
		deploy("two")
		r.rollBackStack()

		task := r.task("s_web.1").ID
		for i, value := range []string{"one", "one", "two"} {
			deploy(value)
			if isKept := r.task("s_web.1").ID == task; isKept != (value == "one") {
				r.Errorf("deploy %d with %q has kept the task: %t", i, value, isKept)
			}
		}
	})
}

// The editor, or a clone that lacks the secret's file, submits no content.
func TestDeployWithoutASecretsContentKeepsTheRestoredVersion(t *testing.T) {
	withStacks(t, func(r stackRig) {
		for _, value := range []string{"good", "rejected"} {
			s := stackOf(part("db", 1, readingKey))
			s.Secrets = keyOfStack(value)
			r.submitAll(s)
		}
		r.rollBackStack()

		r.submit(part("db", 2, readingKey))
		r.want("s_db.1=2")
		r.wantKeyOfDatabase("good")
	})
}

func TestVariableChangeRemovesWhatAFailedRevisionHasAdded(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1))
		r.Stalls = func(t *cluster.Task) bool { return t.ServiceName == "s_web" }
		r.submit(part("web", 2), part("worker", 2), part("db", 2, mounting("data")))
		r.Stalls = nil

		r.changeVariable(part("web", 1, withVariable("A=1")))
		r.want("s_db.1=2 s_web.1=1")
	})
}

// No rollback has looked at the database, because web has paused the revision.
func TestVariableChangeKeepsTheUpgradeOfAPausedRevision(t *testing.T) {
	withStallingTasks(t, "web fails", func(r stackRig) {
		db := func(version int) shoalapi.SubmittedService { return part("db", version, mounting("data")) }
		pausing := onFailure(swarm.UpdateFailureActionPause)
		r.submit(db(1), part("web", 1, pausing))
		r.submit(db(2), part("web", 2, pausing, stalling))
		r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingOutOfMemory)

		r.Stalls = nil
		r.changeVariable(db(1), part("web", 1, pausing, withVariable("A=1")))
		r.want("s_db.1=2 s_web.1=1")
	})
}
