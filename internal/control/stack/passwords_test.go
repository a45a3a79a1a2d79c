package stack_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/disaster"
)

// deployDatabase deploys a service with the volume data. It has the secret s_key if that has a value or is "generated".
func (r stackRig) deployDatabase(key string, options ...specOption) {
	r.Helper()
	r.submitAll(databaseWith(key, options...))
	r.answerForAll()
}

func databaseWith(key string, options ...specOption) shoalapi.Submission {
	if key != "" {
		options = append(options, readingKey)
	}

	s := stackOf(part("db", 1, append([]specOption{mounting("data")}, options...)...))
	if key == "generated" {
		s.GeneratedSecrets = keyOfStack("")
	} else if key != "" {
		s.Secrets = keyOfStack(key)
	}
	return s
}

// rotateKeyBack runs `secret rotate --to-version`.
func (r stackRig) rotateKeyBack(version int) {
	r.Helper()
	if _, err := r.control.RotateSecret(r.Context(), fmt.Sprint("s_key.v", version), nil); err != nil {
		r.Fatal(err)
	}
	r.pass()
}

// wantEarlierPassword checks which password the restore of a volume, of the swarm and a drill name for a backup.
func (r stackRig) wantEarlierPassword(b cluster.Backup, want string) {
	r.Helper()
	volumes, err := r.control.SwarmVolumes(r.Context(), b.Volume)
	if err != nil {
		r.Fatal(err)
	}
	periods := volumes[0].EarlierPasswords
	if got, _ := periods.Find(b.At); got.Name != want {
		r.Errorf("for the time %s, got the password %q from %+v, want %q", b.At, got.Name, periods, want)
	}

	for isDrill, advice := range map[bool]string{false: "shoal stack restore --at ", true: "shoal volume backup data"} {
		plan := cluster.RestorePlan{Drill: isDrill, Machines: []cluster.RestoreMachine{{Hostname: "x"}}}
		if err := disaster.Plan(r.Store.Snapshot(), &plan, map[string][]cluster.Backup{"far": {b}}); err != nil {
			r.Fatal(err)
		}

		got := strings.Join(plan.Warnings, "\n")
		warns := strings.Contains(got, "another value for "+want) && strings.Contains(got, advice)
		if warns != (want != "") {
			r.Errorf("got the warnings %q, want the password %q with %q", got, want, advice)
		}
	}
}

func TestEveryRestoreKnowsOfAnEarlierPassword(t *testing.T) {
	const key = "secret s_key"
	deploy := func(key, variable string) func(stackRig) {
		return func(r stackRig) { r.deployDatabase(key, withVariable(variable)) }
	}
	rotate := func(r stackRig) { r.rotateKey("new") }
	rotateAndGoBack := func(r stackRig) {
		r.rotateKey("new")
		r.rotateKeyBack(1)
	}

	for name, test := range map[string]struct {
		first, then func(stackRig)
		want        string
	}{
		"a rotation":          {deploy("old", "A=1"), rotate, key},
		"of a generated one":  {deploy("generated", "A=1"), rotate, key},
		"an undone rotation":  {deploy("generated", "A=1"), rotateAndGoBack, ""},
		"another file":        {deploy("old", "A=1"), deploy("new", "A=1"), key},
		"another password":    {deploy("", "DB_PASSWORD=1"), deploy("", "DB_PASSWORD=2"), "DB_PASSWORD"},
		"another variable":    {deploy("old", "A=1"), deploy("old", "A=2"), ""},
		"a first password":    {deploy("", "A=1"), deploy("", "DB_PASSWORD=2"), ""},
		"a later generation":  {deploy("", "DB_PASSWORD=1"), deploy("generated", "A=1"), key},
		"a file for its role": {deploy("", "DB_PASSWORD=1"), deploy("1", "A=1"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				test.first(r)
				before := r.backUpNow("data")
				r.wantEarlierPassword(before, "")

				r.passAfter(time.Hour)
				test.then(r)
				r.wantEarlierPassword(before, test.want)
				r.wantEarlierPassword(r.backUpNow("data"), "")
			})
		})
	}
}

func TestARotationNamesTheDataAndTheWayBack(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.deployDatabase("old")
		r.wantMention(r.rotateKey("new").Warnings, "the data in data may need the old value")
		second := r.rotateKey("newer").Warnings
		r.wantMention(second, "shoal secret rotate --to-version 2 s_key")
		r.wantMention(second, "shoal secret versions s_key")
		between := r.backUpNow("data")

		r.rotateKeyBack(1)
		r.wantKeyOfDatabase("old")
		r.wantEarlierPassword(between, "secret s_key")

		r.deployDatabase("old") // the file's value is no longer retired
		r.wantKeyOfDatabase("old")
	})

	withStacks(t, func(r stackRig) {
		readOnly := func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Mounts[0].ReadOnly = true }
		r.deployDatabase("generated", readOnly)
		if got := r.rotateKey("new"); len(got.Warnings) > 0 || !got.IsGenerated {
			r.Errorf("got %+v, want a generated secret without warnings", got)
		}
	})
}

func TestASecretThatIsGeneratedForExistingDataIsALoss(t *testing.T) {
	for name, test := range map[string]struct {
		before func(stackRig)
		want   shoalapi.Severity
	}{
		"a first deploy":   {func(stackRig) {}, ""},
		"a second deploy":  {func(r stackRig) { r.deployDatabase("generated") }, ""},
		"a further secret": {func(r stackRig) { r.deployDatabase("") }, ""},
		"a replaced one": {func(r stackRig) {
			r.deployDatabase("", withVariable("PASSWORD=1"))
		}, shoalapi.SeverityQuestion},
		"a restored volume": {func(r stackRig) {
			r.Put(&cluster.Volume{ID: "v", Name: "data"})
		}, shoalapi.SeverityRefusal},
		"a removed service": {func(r stackRig) {
			r.deployDatabase("")
			r.submit(part("web", 1))
		}, shoalapi.SeverityQuestion},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				test.before(r)

				out, err := r.stacks.SubmitStack(r.Context(), "s", databaseWith("generated"))

				var got shoalapi.Severity
				if err != nil {
					got = shoalapi.SeverityRefusal
					r.wantMention(err, "--allow secrets")
				} else if len(lossesOf(out.Findings)) > 0 {
					got = lossesOf(out.Findings)[0].Severity
					r.wantMention(lossesOf(out.Findings),
						"s_db gets a newly generated value for secret s_key, but volume data")
				}
				if got != test.want {
					r.Errorf("got the verdict %q from %+v and the error %v, want %q", got, out, err, test.want)
				}
			})
		})
	}
}
