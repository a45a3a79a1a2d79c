package dryrun

import (
	"context"
	"errors"
	"net/netip"
	"strconv"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

// crowd is a swarm of stacks s0, s1 and so on. Each has a network, a secret, a config and a service with a route.
type crowd struct {
	*control.Control
	runs  *Runs
	store *store.Store
	round int // makes each change differ from the last
}

func newCrowd(t *testing.T, stacks int) *crowd {
	runs, _, s := newManager(t)
	c := &crowd{Control: runs.cfg.Control, runs: runs, store: s}

	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		sw := *tx.Swarm()
		sw.Level = cluster.Level
		tx.Write(store.PutBoth(&sw))
		tx.Write(store.Create(&cluster.Edge{ID: cluster.SingletonID, Enabled: true}))
		tx.Write(store.Create(control.NewIngress(netip.MustParsePrefix("10.255.0.0/16"), sw.ID)))

		for i := range stacks {
			stack := "s" + strconv.Itoa(i)
			net, secret, config, svc := &cluster.Network{}, &cluster.Secret{}, &cluster.Config{}, &cluster.Service{}
			net.ID, net.Spec.Annotations = stack+"network", inStack(stack, "net")
			secret.ID, secret.Spec.Annotations = stack+"secret", inStack(stack, "key")
			config.ID, config.Spec.Annotations = stack+"config", inStack(stack, "file")
			svc.ID, svc.Spec = stack+"service", routedSpec(stack)

			task := &cluster.Task{ServiceName: svc.Spec.Name}
			task.ID, task.ServiceID, task.Slot, task.Spec = stack+"task", svc.ID, 1, svc.Spec.TaskTemplate
			for _, o := range []cluster.Object{net, secret, config, svc, task} {
				tx.Write(store.Create(o))
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func inStack(stack, name string) swarm.Annotations {
	return swarm.Annotations{Name: stack + "_" + name, Labels: map[string]string{cluster.LabelStack: stack}}
}

func routedSpec(stack string) swarm.ServiceSpec {
	spec := swarm.ServiceSpec{Annotations: inStack(stack, "web")}
	spec.Labels["shoal.http"] = stack + ".example.org"
	spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(1))}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	return spec
}

func (c *crowd) nextValue() string {
	c.round++
	return strconv.Itoa(c.round)
}

func (c *crowd) updateService(ctx context.Context, on *control.Control) error {
	old, err := on.Service(ctx, "s1_web", false)
	if err != nil {
		return err
	}

	old.Spec.Labels["round"] = c.nextValue()
	return errorOf(on.UpdateService(ctx, "s1_web", old.Version.Index, old.Spec, control.UpdateOptions{}))
}

func errorOf[T any](_ T, err error) error { return err }

// requestsOfOneStack returns requests that concern only the stack s1.
func (c *crowd) requestsOfOneStack(ctx context.Context) map[string]func() error {
	filter := map[string][]string{"label": {cluster.LabelStack + "=s1"}}
	operator := roles.WithPerson(ctx, roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:s1"}})

	return map[string]func() error{
		"inspect a network":    func() error { return errorOf(c.Network(ctx, "s1_net", false)) },
		"inspect a secret":     func() error { return errorOf(c.Secret(ctx, "s1_key")) },
		"inspect a task":       func() error { return errorOf(c.Task(ctx, "s1_web.1.s1task")) },
		"list secrets":         func() error { return errorOf(c.Secrets(ctx, filter)) },
		"list configs":         func() error { return errorOf(c.Configs(ctx, filter)) },
		"list services":        func() error { return errorOf(c.Services(ctx, filter, true)) },
		"list tasks":           func() error { return errorOf(c.Tasks(ctx, filter)) },
		"rotate a secret":      func() error { return errorOf(c.RotateSecret(ctx, "s1_key", []byte(c.nextValue()))) },
		"update a service":     func() error { return c.updateService(ctx, c.Control) },
		"an operator's update": func() error { return c.updateService(operator, c.Control) },
		"create and remove a secret": func() error {
			_, err := c.CreateSecret(ctx, swarm.SecretSpec{Annotations: inStack("s1", "new"), Data: []byte("x")})
			return errors.Join(err, c.RemoveSecret(ctx, "s1_new"))
		},
		"create and remove a network": func() error {
			_, err := c.CreateNetwork(ctx, network.CreateRequest{Name: "s1_new", Driver: "overlay"})
			return errors.Join(err, c.RemoveNetwork(ctx, "s1_new", false))
		},
		"plan an update": func() error {
			id, err := c.runs.Open(ctx)
			if err != nil {
				return err
			}
			defer c.runs.End(ctx, id)

			err = c.updateService(ctx, c.runs.runs[id].forked)
			return errors.Join(err, errorOf(c.runs.Plan(ctx, id)))
		},
	}
}

func TestRequestsAllocateNothingForOtherStacks(t *testing.T) {
	const few, many = 30, 300
	small, large := newCrowd(t, few).requestsOfOneStack(t.Context()), newCrowd(t, many).requestsOfOneStack(t.Context())

	for name := range small {
		count := func(request func() error) float64 {
			return testing.AllocsPerRun(3, func() {
				if err := request(); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			})
		}

		// Deeper trees take a few more, but far from one for each stack.
		if a, b := count(small[name]), count(large[name]); b-a > (many-few)/2 {
			t.Errorf("%s: %.0f allocations beside %d stacks, and %.0f beside %d", name, a, few, b, many)
		}
	}
}
