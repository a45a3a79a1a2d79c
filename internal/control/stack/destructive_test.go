package stack_test

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
)

func TestInputsOutlastWritersThatHaveNone(t *testing.T) {
	withStacks(t, func(r stackRig) {
		deploy := func(version int, source cluster.InputSource, remotes ...string) shoalapi.Submission {
			s := stackOf(part("web", version))
			s.Inputs = &cluster.Inputs{Variables: []cluster.InputVariable{{Name: "PW", Source: source}}}
			s.Inputs.Origin.Remotes = remotes
			return s
		}

		r.submit(part("web", 1))
		r.submitAll(deploy(1, cluster.InputFromShell, "h/blog")) // it makes no revision
		r.submitAll(deploy(2, cluster.InputFromSwarm))
		for version := range cluster.MaxRevisions {
			r.submit(part("web", 3+version))
		}
		r.rollBackStack()

		r.wantRefusal(r.Context(), deploy(1, cluster.InputUnset), "no value for PW")
		got := lossesOf(r.submitAll(deploy(1, cluster.InputFromShell, "h/wiki")).Findings)
		if len(got) != 1 || got[0].Remedy.Allow != shoalapi.AllowOrigin ||
			got[0].Severity != shoalapi.SeverityQuestion {
			r.Errorf("got the losses %+v, want a question about the origin", got)
		}
	})
}

func TestAProtectedStackKeepsTheFilesThatACloneLacks(t *testing.T) {
	withStacks(t, func(r stackRig) {
		first := stackOf(part("web", 1))
		first.Inputs = &cluster.Inputs{IgnoredFiles: map[string][]string{"conf": {"key.pem"}}}
		r.submitAll(first)
		if err := r.stacks.ProtectStack(r.Context(), "s", shoalapi.Protection{IsProtected: true}); err != nil {
			r.Fatal(err)
		}
		if got := r.inspect(r.Context()).Source.IgnoredFiles; len(got["conf"]) != 1 {
			r.Errorf("the next client gets the names %q", got)
		}

		second := stackOf(part("web", 2))
		second.MissingFiles = []string{"./conf/key.pem"}
		r.wantRefusal(r.Context(), second, "./conf/key.pem")
		second.Allow = []string{shoalapi.AllowInputs}
		r.submitAll(second)
	})
}

func TestAllowedLossPassesLaterStages(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1), part("db", 1, mounting("data")))
		if err := r.stacks.ProtectStack(r.Context(), "s", shoalapi.Protection{IsProtected: true}); err != nil {
			r.Fatal(err)
		}

		pruning := stackOf(part("web", 2))
		pruning.OnlyWarns, pruning.ListsLosses = true, true
		r.wantRefusal(r.Context(), pruning, "stack s is protected")

		pruning.Allow = []string{shoalapi.AllowData}
		r.submitAll(pruning)
		if got := r.wantHistory("1=superseded 2=live"); len(got.Services) != 1 || !got.IsProtected {
			r.Errorf("got %+v, want a protected stack with one service", got)
		}
		if err := r.control.RemoveService(r.Context(), "s_web"); err == nil || !strings.Contains(err.Error(), "protected") {
			r.Errorf("removing a service: got %v, want a refusal", err)
		}
	})
}

func TestDeletingCheckpointsIsALoss(t *testing.T) {
	withStacks(t, func(r stackRig) {
		withLabel := func(keep string) shoalapi.Submission {
			s := cafe(2)
			s.Services[0] = part("db", 1, writingTo("s_data", keep))
			return s
		}

		r.releaseCafe(cafe(1), 0)
		r.releaseCafe(cafe(2), 0)
		if err := r.stacks.ProtectStack(r.Context(), "s", shoalapi.Protection{IsProtected: true}); err != nil {
			r.Fatal(err)
		}

		const loss = "shoal.checkpoint=0 deletes the checkpoints of volume s_data"
		r.wantRefusal(r.Context(), withLabel("0"), loss)
		r.wantRefusal(r.Context(), withLabel("0s"), loss)

		r.submitAll(withLabel("")) // they then last for their time
		r.wantRefusal(r.Context(), withLabel("0"), loss)
		if len(r.volumeNamed("s_data").Checkpoints) == 0 {
			r.Fatal("the checkpoint is gone, although its deletion was refused")
		}

		allowed := withLabel("0")
		allowed.Allow = []string{shoalapi.AllowData}
		r.submitAll(allowed)
		r.pass()
		if left := r.volumeNamed("s_data").Checkpoints; len(left) > 0 {
			r.Errorf("got the checkpoints %+v, want none", left)
		}

		r.submitAll(withLabel("1h"))
		r.submitAll(withLabel("0")) // there is nothing left to lose
	})
}

func TestNewPathsAreRefusedAfterTheStackWasRemoved(t *testing.T) {
	for _, c := range []struct {
		name, service, volumes string
		want                   shoalapi.Severity
	}{
		{"the same path", "db", "s_bind-data", ""},
		{"a further path", "db", "s_bind-data s_bind-logs", ""},
		{"a named volume", "db", "s_data", ""},
		{"another name", "pg", "s_bind-data", ""},
		{"another path", "db", "s_bind-var.data", shoalapi.SeverityRefusal},
		{"another name and path", "pg", "s_bind-var.data", shoalapi.SeverityWarning},
	} {
		t.Run(c.name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				for i, name := range []string{"s_bind-abandoned", "s_bind-data"} {
					r.Put(&cluster.Volume{
						ID:     name,
						Name:   name,
						Owners: []string{cluster.StackOwner("s")},
						Users:  []cluster.VolumeUser{{Service: "s_db", Slot: 1, At: time.Unix(int64(i+1), 0)}},
					})
				}

				s := stackOf(part(c.service, 1, func(spec *swarm.ServiceSpec) {
					container := spec.TaskTemplate.ContainerSpec
					for name := range strings.FieldsSeq(c.volumes) {
						m := mount.Mount{Type: mount.TypeVolume, Source: name, Target: "/" + name}
						container.Mounts = append(container.Mounts, m)
					}
				}))
				if c.want == shoalapi.SeverityRefusal {
					r.wantRefusal(r.Context(), s, "add --allow new-paths")
					s.Allow = []string{shoalapi.AllowNewPaths}
				}

				got := lossesOf(r.submitAll(s).Findings)
				namesData := len(got) == 1 && strings.Contains(got[0].Text, "s_bind-data")
				if (c.want == "" && len(got) > 0) || (c.want != "" && !namesData) {
					r.Errorf("got the losses %+v, want the verdict %q", got, c.want)
				}
			})
		})
	}
}

func TestAnUpdateOfOneServiceWarnsOfItsLosses(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1, mounting("old")))

		s := r.service("s_db")
		out, err := r.control.UpdateService(r.Context(), s.ID, s.Version.Index, part("db", 1, mounting("new")).Spec,
			control.UpdateOptions{})
		if err != nil {
			r.Fatal(err)
		}
		r.wantMention(out.Warnings, "the data that s_db has at /d stays in volume old")
	})
}
