package stack_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
)

// grant replaces the host paths of the stack's policy.
func (r stackRig) grant(paths ...string) {
	r.Helper()
	req := shoalapi.PolicyRequest{PolicySpec: cluster.PolicySpec{Stacks: "s", HostPaths: paths}}
	if old, exists := store.Get[*cluster.Policy](r.Store.Snapshot(), "s"); exists {
		req.Version = old.Version.Index
	}
	if err := r.control.PutPolicy(r.asAdmin(), req); err != nil {
		r.Fatal(err)
	}
}

func locksMemory(s *swarm.ServiceSpec) {
	s.TaskTemplate.ContainerSpec.CapabilityAdd = []string{"CAP_IPC_LOCK"}
}

// withGrantedService runs a test after an operator has deployed a pushed image with a granted host path.
func withGrantedService(t *testing.T, test func(r stackRig, with func(...specOption) shoalapi.Submission)) {
	with := func(options ...specOption) shoalapi.Submission {
		options = append(options, withImage("swarm.alt/s/host:1"), bindingHost("/srv"))
		return stackOf(part("host", 1, options...))
	}

	withStacks(t, func(r stackRig) {
		r.write(store.Create(&cluster.Account{ID: "anna", Grants: []cluster.Grant{"operator:s"}}))
		r.grant("/srv:rw")
		r.pushAs(r.asOperator(), "first")
		r.deployAs(r.asOperator(), with())
		test(r, with)
	})
}

func TestWithdrawingAGrantAcceptsNoImage(t *testing.T) {
	withGrantedService(t, func(r stackRig, with func(...specOption) shoalapi.Submission) {
		r.grant(cluster.PolicyNone)
		r.wantRefusal(r.asAdmin(), with(locksMemory), "anna has built or pushed image")

		other := stackOf(part("web", 1))
		other.Prune = false
		r.deployAs(r.asAdmin(), other) // the service gains nothing
	})
}

func TestWithdrawingAGrantAcceptsNoChangeByHand(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.write(store.Create(&cluster.Account{ID: "anna", Grants: []cluster.Grant{"operator:s"}}))
		r.grant("/srv:rw")
		r.deployAs(r.asAdmin(), r.readingDir(part("host", 1, bindingHost("/srv"))))
		r.editByHand("s_host", adding("LD_PRELOAD=/host/x.so"))
		r.grant(cluster.PolicyNone)

		reread := r.readingDir(part("host", 1, bindingHost("/srv"), locksMemory))
		reread.BasedOn = 1
		r.wantRefusal(r.asAdmin(), reread, "the changes by hand that s_host keeps")
	})
}

// Without the label of its grant, a spec looks as if only an admin could have written it.
func TestAnOperatorsRevisionAcceptsNothing(t *testing.T) {
	withGrantedService(t, func(r stackRig, with func(...specOption) shoalapi.Submission) {
		revision := cluster.Revision{Services: map[string]swarm.ServiceSpec{
			"s_host": policy.Strip(r.service("s_host").Spec),
		}}
		config, _, _ := revision.Config("s", 2)
		if _, err := r.control.CreateConfig(r.asOperator(), config); err != nil {
			t.Fatal(err)
		}

		r.wantRefusal(r.asAdmin(), with(locksMemory), "anna has built or pushed image")
	})
}

func TestTheLabelOfAGrantHidesNoMountFromTheQuestion(t *testing.T) {
	claimsGrant := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelHostPaths: "/root:rw"}
	}

	withStacks(t, func(r stackRig) {
		r.storeDir(r.asOperator(), "x")
		host := part("host", 1, bindingHost("/root"), claimsGrant, locksMemory)
		r.wantRefusal(r.asAdmin(), r.readingDir(host), `"/root"`)
	})
}
