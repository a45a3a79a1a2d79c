package stack_test

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/engine"
)

// findAcceptance returns the value of --allow that the refusal of an admin's submission names.
func (r stackRig) findAcceptance(s shoalapi.Submission) []string {
	r.Helper()
	_, err := r.stacks.SubmitStack(r.asAdmin(), "s", s)
	kind := regexp.MustCompile(shoalapi.AcceptancePrefix + `\w+`).FindString(fmt.Sprint(err))
	if kind == "" {
		r.Fatalf("got the error %v, want one that says how to accept", err)
	}
	return []string{kind}
}

func TestAcceptanceIsForOneVersion(t *testing.T) {
	withStacks(t, func(r stackRig) {
		next := func() shoalapi.Submission { return r.readingDir(part("host", 1, bindingHost("/srv"))) }
		r.storeDir(r.asOperator(), "/srv")
		seen := r.findAcceptance(next())

		r.storeDir(r.asOperator(), "/etc")
		swapped := next()
		swapped.Allow = seen
		r.wantRefusal(r.asAdmin(), swapped, "not the ones that you have accepted")

		swapped.Allow = r.findAcceptance(next())
		r.wantRefusal(roles.WithPerson(r.Context(), roles.Admin("git:s@1234567", "git")), swapped, "no admin is present")
		r.wantRefusal(r.asOperator(), swapped, "admin")

		r.deployAs(r.asAdmin(), swapped)
		r.wantUnaccepted("")
		r.wantAuditDetail("anna has stored variable DIR")
	})
}

func TestAcceptingVariablesWithoutADeploy(t *testing.T) {
	withStacks(t, func(r stackRig) {
		look := func() cluster.VariableChange {
			stored, err := r.stacks.Variables(r.asAdmin(), "s", false, false)
			if err != nil {
				t.Fatal(err)
			}
			return cluster.VariableChange{Accepts: stored.Acceptance}
		}

		r.storeDir(r.asOperator(), "/srv")
		seen := look()
		r.storeDir(r.asOperator(), "/etc")
		_, err := r.stacks.ChangeVariables(r.asAdmin(), "s", false, seen)
		r.wantMention(err, "nothing was accepted")
		_, err = r.stacks.ChangeVariables(r.asOperator(), "s", false, look())
		r.wantMention(err, "the admin role")
		r.wantUnaccepted("DIR by anna")

		r.changeAs(r.asAdmin(), look())
		r.wantUnaccepted("")
		r.wantAuditDetail("anna has stored variable DIR")
	})
}

func TestAdviceHasNoOperatorsShellCode(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.changeAs(r.asOperator(), cluster.VariableChange{Set: map[string]string{"$(id)": "x"}})
		_, err := r.stacks.SubmitStack(r.asAdmin(), "s", r.readingDir(part("host", 1, bindingHost("/srv"))))
		if got := fmt.Sprint(err); strings.Count(got, "$(id)") != 1 || !strings.Contains(got, "shoal env accept -p s") {
			t.Errorf("got %s, want the name only outside the advised command", got)
		}
	})
}

func TestCommandInAnAdminOnlyServiceNeedsAnAcceptance(t *testing.T) {
	withStacks(t, func(r stackRig) {
		run := func(service string, allow ...string) error {
			command := shoalapi.Command{Args: []string{"true"}, Allow: allow}
			_, err := r.control.StartCommand(r.asAdmin(), service, command)
			return err
		}

		r.deployAs(r.asAdmin(), r.readingDir(part("host", 1, bindingHost("/srv")), part("web", 1)))
		r.storeDir(r.asOperator(), "/etc")
		if err := run("s_web"); err != nil {
			t.Errorf("got %v, want an ordinary service's command to start", err)
		}

		refusal := run("s_host")
		r.wantMention(refusal, "anna has stored variable DIR")
		if err := run("s_host", regexp.MustCompile(`accept-\w+`).FindString(fmt.Sprint(refusal))); err != nil {
			t.Errorf("got %v, want the command to start", err)
		}
		r.wantUnaccepted("")
	})
}

func (r stackRig) pushAs(ctx context.Context, content string) {
	r.Helper()
	manifest := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: digest.FromString(content), Size: 1}
	image := engine.StoredImage{Sizes: []int64{1}}
	image.Root, image.Manifests = manifest, []ocispec.Descriptor{manifest}
	if err := r.control.PushImage(ctx, control.Push{Name: "swarm.alt/s/host:1", Node: "node1id", Image: image}); err != nil {
		r.Fatal(err)
	}
}

func TestOperatorsTagNeedsAnAcceptance(t *testing.T) {
	withTag := func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "swarm.alt/s/host:1" }
	privileged := func() shoalapi.Submission { return stackOf(part("host", 1, withTag, bindingHost("/srv"))) }

	withStacks(t, func(r stackRig) {
		r.pushAs(r.asOperator(), "first")
		r.deployAs(r.asAdmin(), stackOf(part("host", 1, withTag))) // an operator could deploy that too
		r.wantRefusal(r.asAdmin(), privileged(), "anna has built or pushed image swarm.alt/s/host:1")

		byDigest := privileged()
		byDigest.Services[0].Spec.TaskTemplate.ContainerSpec.Image = "swarm.alt/s/host@" + digest.FromString("first").String()
		r.wantRefusal(r.asAdmin(), byDigest, "image swarm.alt/s/host, and")

		r.pushAs(r.asAdmin(), "first")
		r.pushAs(r.asOperator(), "first") // it changes nothing
		r.deployAs(r.asAdmin(), privileged())
	})
}

func TestSecretFromBeforeTheUpgrade(t *testing.T) {
	withKey := func(s *swarm.ServiceSpec) {
		ref := &swarm.SecretReference{SecretName: "s_key", File: &swarm.SecretReferenceFileTarget{Name: "key"}}
		s.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{ref}
	}

	for _, isLive := range []bool{true, false} {
		withStacks(t, func(r stackRig) {
			key := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "s_key", Labels: inStack("s")}, Data: []byte("x")}
			if _, err := r.control.CreateSecret(r.asAdmin(), key); err != nil {
				t.Fatal(err)
			}

			stored, _ := r.Store.Snapshot().SecretByName("s_key")
			plantest.Change(r.Swarm, stored.ID, func(s *cluster.Secret) { s.WrittenBy = nil })
			if isLive {
				r.deployAs(r.asAdmin(), stackOf(part("host", 1, withKey, bindingHost("/srv"))))
			}

			r.write(store.Create(&cluster.Account{ID: "anna", Grants: []cluster.Grant{"operator:s"}}))
			next := stackOf(part("host", 2, withKey, bindingHost("/srv")))
			if !isLive {
				r.wantRefusal(r.asAdmin(), next, "an operator may have written secret s_key")
				next.Secrets = []swarm.SecretSpec{key} // the admin has its content
			}
			r.deployAs(r.asAdmin(), next)
		})
	}
}

func TestSingleServiceWarnsOfAnOperatorsConfig(t *testing.T) {
	withStacks(t, func(r stackRig) {
		config := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "s_conf", Labels: inStack("s")}, Data: []byte("x")}
		id, err := r.control.CreateConfig(r.asOperator(), config)
		if err != nil {
			t.Fatal(err)
		}

		spec := part("host", 1, bindingHost("/srv")).Spec
		ref := &swarm.ConfigReference{ConfigID: id, ConfigName: "s_conf", File: &swarm.ConfigReferenceFileTarget{Name: "c"}}
		spec.TaskTemplate.ContainerSpec.Configs = []*swarm.ConfigReference{ref}

		created, err := r.control.CreateService(r.asAdmin(), spec, control.UpdateOptions{})
		if err != nil || !strings.Contains(fmt.Sprint(created.Warnings), "anna has written config s_conf") {
			t.Errorf("got %+v and the error %v, want a warning that names the author", created, err)
		}
	})
}

func TestAnOperatorsRestoresLeaveABoundedNumberOfCopies(t *testing.T) {
	afterBadRelease(t, func(r stackRig) {
		plantest.Change(r.Swarm, r.volumeNamed("s_data").ID, func(v *cluster.Volume) {
			report := v.Reports[v.Home]
			for epoch := range uint64(5) {
				report.Aside = append(report.Aside, cluster.AsideData{Name: fmt.Sprint("s_data@", epoch), Epoch: epoch})
			}
			v.Reports[v.Home] = report
		})

		_, err := r.stacks.RestoreStack(r.asOperator(), "s", shoalapi.StackRestore{OnlyPlans: true})
		r.wantMention(err, "ask an admin to remove one")
		r.wantMention(err, "s_data@0 (data of an unknown revision, set aside)")

		if _, err := r.stacks.RestoreStack(r.asAdmin(), "s", shoalapi.StackRestore{OnlyPlans: true}); err != nil {
			t.Fatal(err)
		}
	})
}

func TestOperatorsBuildBesideAnAdminOnlyService(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.deployAs(r.asAdmin(), stackOf(part("host", 1, bindingHost("/srv")), part("web", 1)))

		placeholder := func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeTmpfs, Target: "/host"}}
		}
		beforeBuilds := stackOf(part("host", 1, placeholder), part("web", 2))
		beforeBuilds.IsUnfinished = true

		fork, err := r.control.Fork(r.asOperator())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := stack.New(fork).SubmitStack(r.asOperator(), "s", beforeBuilds); err != nil {
			t.Errorf("got %v, want the check before the builds to pass", err)
		}
		r.wantRefusal(r.asOperator(), beforeBuilds, "needs an admin") // the flag counts only in a dry run
	})
}
