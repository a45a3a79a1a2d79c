package stack_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestADeployStartsAStoppedServerWithItsFiles(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("db", 1, runningOnce))
		r.wantHistory("1=live")
		before := r.task("s_db")
		r.end("s_db", 255)

		r.submit(part("db", 1, runningOnce))
		if after := r.task("s_db"); !cluster.SameContainer(&before.Spec, &after.Spec) {
			t.Errorf("got ForceUpdate %d, which asks for a fresh container, want a restart", after.Spec.ForceUpdate)
		}
	})
}

func TestFilesOutlastTheRollbackOfAnEditInAMount(t *testing.T) {
	withStacks(t, func(r stackRig) {
		deploy := func(files int) {
			r.submit(part("web", 1, seeding("s_files", files, false), func(s *swarm.ServiceSpec) {
				s.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelStack: "s"}
			}))
		}

		r.uploadFiles()
		deploy(1)
		for i, change := range []func(){func() { deploy(2) }, r.rollBackStack, func() { deploy(2) }} {
			before := r.task("s_web")
			change()
			if after := r.task("s_web"); after.Files.From != before.ID {
				t.Errorf("change %d: got a task with the files of %q, want those of %s", i, after.Files.From, before.ID)
			}
		}
	})
}

func TestFilesDoNotOutlastAChangeOfPrivilegesOrEgress(t *testing.T) {
	for label, value := range map[string]string{
		cluster.LabelPrivileged: "true",
		cluster.LabelDevices:    "/dev/fuse",
		cluster.LabelEgress:     "none",
	} {
		t.Run(label, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				plantest.Change(r.Swarm, cluster.SingletonID, func(s *cluster.Swarm) {
					s.Spec.Labels = map[string]string{cluster.LabelAllowPrivileged: "true"}
				})
				r.submit(part("db", 1))
				r.editByHand("s_db", func(s *swarm.ServiceSpec) { cluster.RequestRestart(&s.TaskTemplate) })
				if r.task("s_db").Files.From == "" {
					t.Fatal("got fresh files after a restart, want those of the task before")
				}

				for _, options := range [][]specOption{{labeled(label, value)}, nil} {
					before := r.task("s_db")
					r.submitAll(unlocking(stackOf(part("db", 1, options...)), "s_db"))
					if after := r.task("s_db"); after.ID == before.ID || after.Files.From != "" {
						t.Errorf("got task %s with the files of %q, want a new one with fresh files",
							after.ID, after.Files.From)
					}
				}
			})
		})
	}
}

func TestAStartFirstServiceKeepsItsFiles(t *testing.T) {
	scaleTo := func(r stackRig, replicas uint64) {
		r.editByHand("s_web", func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &replicas })
	}
	restart := func(s *swarm.ServiceSpec) { cluster.RequestRestart(&s.TaskTemplate) }
	startingFirst := func(s *swarm.ServiceSpec) {
		s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
	}

	crashLoop := func(r stackRig) {
		for range 6 {
			r.end("s_web", 1)
		}
	}

	for name, happen := range map[string]func(stackRig){
		"a crash":      func(r stackRig) { r.end("s_web", 1) },
		"a crash loop": crashLoop,
		"a stop":       func(r stackRig) { scaleTo(r, 0); scaleTo(r, 1) },
		"a restart":    func(r stackRig) { r.editByHand("s_web", restart) },
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("web", 1, startingFirst))
				before := r.task("s_web")
				happen(r)

				after := r.task("s_web")
				if after.Files.From == "" || after.ID == before.ID {
					t.Errorf("got task %s with the files of %q, want a successor of %s with its files",
						after.ID, after.Files.From, before.ID)
				}
			})
		})
	}
}
