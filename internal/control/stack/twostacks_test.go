package stack_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
)

// twoStacks is a swarm with the stacks shop, which anna operates, and bank.
type twoStacks struct {
	*control.Control
	*stack.Controller
	t     *testing.T
	store *store.Store
	root  context.Context
	anna  context.Context
	// vera operates shop too, and views everything, so that the fence meets what does not exist for anna.
	vera context.Context
}

func inStack(stackName string) map[string]string {
	return map[string]string{cluster.LabelStack: stackName}
}

func newTwoStacks(t *testing.T) *twoStacks {
	w := &twoStacks{t: t, root: roles.WithPerson(t.Context(), roles.Admin("root", "socket"))}
	w.anna = roles.WithPerson(t.Context(), roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:shop"}})
	w.vera = roles.WithPerson(t.Context(),
		roles.Person{Name: "vera", Grants: []cluster.Grant{"operator:shop", "viewer"}})
	w.Control, w.store = controltest.New(t, volumeRegistry{})
	w.Controller = stack.New(w.Control)

	sw := *w.store.Snapshot().Swarm()
	sw.Level = cluster.Level
	sw.Spec.Labels = map[string]string{cluster.LabelAllowPrivileged: "true"}
	w.put(store.PutBoth(&sw))

	for name, labels := range map[string]map[string]string{
		"shop_own": inStack("shop"), "bank_own": inStack("bank"), "common": {"shoal.shared": "true"}, "loose": nil,
	} {
		request := network.CreateRequest{Name: name, Driver: "overlay", Labels: labels}
		w.want(errorOf(w.CreateNetwork(w.root, request)), "")

		secret := &cluster.Secret{}
		secret.ID = name
		secret.Spec.Annotations = swarm.Annotations{Name: name, Labels: labels}
		w.put(store.Create(secret))
	}

	w.want(w.deploy(w.root, "bank_db", onTask(`"Networks":[{"Target":"bank_own","Aliases":["db"]}]`)), "")
	w.want(w.deploy(w.root, "bank_web", onTask(`"Networks":[{"Target":"bank_own"},{"Target":"common"}]`),
		hostPort(9000), router("bank", "rule", "Host(`bank.test`)"), router("bank", "middlewares", "login"),
		label("traefik.http.services.vault.loadbalancer.server.port", "80")), "")
	w.want(w.deploy(w.root, "shop_eu_web"), "")
	w.put(store.Create(&cluster.Volume{ID: "v", Name: "shop_us_data", Owners: []string{"stack shop_us"}}))
	return w
}

func errorOf[T any](_ T, err error) error { return err }

func (w *twoStacks) put(c store.Change) {
	w.t.Helper()
	w.want(errorOf(w.store.Update(w.root, func(tx *store.Tx) error {
		tx.Write(c)
		return nil
	})), "")
}

// want expects success if refusal is empty, and else a PermissionDenied error with that text.
func (w *twoStacks) want(err error, refusal string) {
	w.t.Helper()
	denied := errdefs.IsPermissionDenied(err) && strings.Contains(err.Error(), refusal)
	if refusal == "" && err != nil || refusal != "" && !denied {
		w.t.Fatalf("got %v, want refusal %q", err, refusal)
	}
}

// specWith returns the spec of STACK_NAME, with settings in JSON.
func (w *twoStacks) specWith(name string, settings ...string) swarm.ServiceSpec {
	w.t.Helper()
	s := spec(name, 1)
	s.Labels = inStack(name[:strings.LastIndex(name, "_")])
	for _, setting := range settings {
		w.want(json.Unmarshal([]byte("{"+setting+"}"), &s), "")
	}
	return s
}

func (w *twoStacks) deploy(ctx context.Context, name string, settings ...string) error {
	s := w.specWith(name, settings...)
	if old, ok := w.store.Snapshot().ServiceByName(name); ok {
		return errorOf(w.Control.UpdateService(ctx, name, old.Version.Index, s, control.UpdateOptions{}))
	}
	return errorOf(w.Control.CreateService(ctx, s, control.UpdateOptions{}))
}

func onTask(fields string) string { return `"TaskTemplate":{` + fields + `}` }

func onContainer(fields string) string { return onTask(`"ContainerSpec":{` + fields + `}`) }

func label(key, value string) string { return fmt.Sprintf(`"Labels":{%q:%q}`, key, value) }

func router(name, option, value string) string {
	return label("traefik.http.routers."+name+"."+option, value)
}

func hostPort(n int) string {
	return fmt.Sprintf(`"EndpointSpec":{"Ports":[{"TargetPort":80,"PublishedPort":%d,"PublishMode":"host"}]}`, n)
}

func withVolume(name, options string) string {
	return onContainer(fmt.Sprintf(
		`"Mounts":[{"Type":"volume","Target":"/v","Source":%q,"VolumeOptions":{%s}}]`, name, options))
}

// fivePIDs has room for five tasks, of which shop_eu_web has one.
const fivePIDs = `"Default":{"Pids":1},"Total":{"Pids":5}`

// setPolicy stores the policy of shop*, unless its settings, in JSON, name other stacks.
func (w *twoStacks) setPolicy(settings string) error {
	var req shoalapi.PolicyRequest
	w.want(json.Unmarshal([]byte(`{"Stacks":"shop*",`+settings+"}"), &req), "")
	if old, ok := store.Get[*cluster.Policy](w.store.Snapshot(), req.Stacks); ok {
		req.Version = old.Version.Index
	}
	return w.PutPolicy(w.root, req)
}

// wantOutcome expects success if text is empty, and else an error with that text and no write.
func (w *twoStacks) wantOutcome(text string, change func() error) {
	w.t.Helper()
	before := w.store.Index()
	err := change()
	isRefused := err != nil && strings.Contains(err.Error(), text) && w.store.Index() == before
	if text == "" && err != nil || text != "" && !isRefused {
		w.t.Errorf("got %v after %d writes, want %q", err, w.store.Index()-before, text)
	}
}

func scaledTo(n int) string { return fmt.Sprintf(`"Mode":{"Replicated":{"Replicas":%d}}`, n) }

// newPolicySwarm adds the workers w1 and w2, of which w2 has an older version.
func newPolicySwarm(t *testing.T) *twoStacks {
	w := newTwoStacks(t)

	for name, level := range map[string]int{"w1": cluster.Level, "w2": cluster.Level} {
		n := &cluster.Node{Level: level}
		n.ID, n.Description.Hostname = name, name
		n.Description.Platform = swarm.Platform{OS: "linux", Architecture: "x86_64"}
		n.Description.Resources.NanoCPUs = 2e9
		n.Spec.Role, n.Status.State = swarm.NodeRoleWorker, swarm.NodeStateReady
		w.put(store.Create(n))
	}
	return w
}
