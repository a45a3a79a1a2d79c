package control_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/control/tagcheck"
)

// These tests are about what an operator prepares, and an admin or the swarm itself completes later.

var (
	followingTag = label(cluster.LabelImageCheck, "1h")
	notifying    = label(cluster.LabelImageAction, "notify")
)

func withStep(image string) string {
	return onContainer(label(cluster.LabelPreStart, cluster.FormatHooks([]cluster.Hook{{Image: image}})))
}

func (w *imageSwarm) pushAs(ctx context.Context, name, content string) error {
	id := w.build("elsewhere", "", content, "amd64")
	return w.PushImage(ctx, control.Push{Name: "swarm.alt/" + name, Node: "node1id", Image: *w.stored["elsewhere "+id]})
}

func TestOperatorCannotFollowAnotherStacksTag(t *testing.T) {
	w, _ := newPushSwarm(t)
	own, theirs := w.push(t, "shop/web:1", "own"), w.push(t, "bank/web:1", "private")

	w.want(w.deploy(w.anna, "shop_web", withImage("swarm.alt/shop/web:1"), followingTag), "")
	w.want(w.deploy(w.anna, "shop_web", withImage("swarm.alt/bank/web:1@"+own), followingTag), "swarm.alt/bank/web:1")
	w.want(w.deploy(w.anna, "shop_web", withImage(listener+"/bank/web:2@"+own), followingTag), "swarm.alt/bank/web:2")

	given := withImage("swarm.alt/bank/web:1@" + theirs)
	w.want(w.deploy(w.root, "shop_web", given), "")
	w.want(w.deploy(w.anna, "shop_web", given, followingTag, notifying), "swarm.alt/bank/web:1")
	w.want(w.deploy(w.root, "shop_web", given, followingTag, notifying), "")
	w.want(w.deploy(w.anna, "shop_web", given, followingTag), "swarm.alt/bank/web:1")
	w.want(w.deploy(w.root, "shop_web", given, followingTag), "")
	w.want(w.deploy(w.anna, "shop_web", given, followingTag, label("tier", "web")), "")
}

func TestAStepCannotAwaitAnotherStacksNextImage(t *testing.T) {
	w, _ := newPushSwarm(t)
	w.push(t, "bank/web:1", "public")
	w.push(t, "shop/web:1", "public")

	w.want(w.deploy(w.anna, "shop_web", withStep("swarm.alt/shop/web:1")), "")
	w.want(w.deploy(w.anna, "shop_web", withStep("swarm.alt/bank/web:1")), "is not the stack's")
}

func TestOperatorCannotMoveATagThatRunsOutsideTheFence(t *testing.T) {
	image := withImage("swarm.alt/shop/agent:1")
	for name, c := range map[string]struct {
		settings   []string
		isUnfenced bool
		refusal    string
	}{
		"followed":        {[]string{image, bindMount, followingTag}, false, "beyond the operator restrictions"},
		"by unfenced Git": {[]string{image, bindMount}, true, "beyond the operator restrictions"},
		"pinned":          {[]string{image, bindMount}, false, ""},
		"notifying":       {[]string{image, bindMount, followingTag, notifying}, false, ""},
		"inside":          {[]string{image, followingTag}, true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w, _ := newPushSwarm(t)
			w.push(t, "shop/agent:1", "first")
			w.want(w.deploy(w.root, "shop_agent", c.settings...), "")
			w.put(store.Create(&cluster.Follow{ID: "shop", Spec: cluster.FollowSpec{Unfenced: c.isUnfenced}}))

			w.want(w.pushAs(w.anna, "shop/agent:2", "second"), "")
			w.want(w.pushAs(w.anna, "shop/agent:1", "second"), c.refusal)
			w.want(w.pushAs(w.root, "shop/agent:1", "third"), "")
		})
	}
}

func TestOperatorCannotMoveTheTagOfAStepOutsideTheFence(t *testing.T) {
	w, _ := newPushSwarm(t)
	w.build("node1id", "swarm.alt/shop/setup:1", "built by an admin", "amd64")
	w.want(w.deploy(w.root, "shop_agent", bindMount, withStep("swarm.alt/shop/setup:1")), "")
	w.want(w.pushAs(w.anna, "shop/setup:1", "other"), "beyond the operator restrictions")
}

func TestACheckOfATagSharesNoImageOfTheLeader(t *testing.T) {
	w, _ := newPushSwarm(t)
	w.build("node1id", "ledger:1", "private", "amd64")
	w.want(w.deploy(w.anna, "shop_web", withStep("ledger:1"), followingTag), "")

	s, _ := w.store.Snapshot().ServiceByName("shop_web")
	s = cluster.ShallowCopy(s)
	s.HookWait, s.UpdateStatus = nil, nil
	found := []tagcheck.Finding{{Service: s, Digest: testDigest.String()}}
	w.want(stack.New(w.Control).FollowTags(t.Context(), found), "")
	if img, ok := w.store.Snapshot().ImageByRef("ledger:1"); ok {
		t.Errorf("the swarm keeps %s; want it left on the leader", img.DisplayName())
	}
}

func TestARevisionNamesNothingOfAnotherStack(t *testing.T) {
	w, _ := newPushSwarm(t)
	w.push(t, "bank/web:1", "private")
	w.want(w.deploy(w.anna, "shop_web"), "")

	config := swarm.ConfigSpec{Data: []byte("x")}
	config.Annotations = swarm.Annotations{Name: "shop_conf", Labels: inStack("shop")}
	configID, err := w.CreateConfig(w.anna, config)
	w.want(err, "")

	// A rollback takes a secret or config by its name once its ID is gone.
	for refusal, setting := range map[string]string{
		`secret "bank_own"`: onContainer(`"Secrets":[{"SecretID":"shop_own","SecretName":"bank_own"}]`),
		`config "bank_conf"`: onContainer(
			fmt.Sprintf(`"Configs":[{"ConfigID":%q,"ConfigName":"bank_conf"}]`, configID)),
		"/bank/web:1": withImage(listener + "/bank/web:1"),
	} {
		t.Run(refusal, func(t *testing.T) {
			w.t = t
			revision := swarm.ConfigSpec{Annotations: swarm.Annotations{Labels: inStack("shop")}}
			revision.Labels[cluster.LabelRevision] = fmt.Sprint(len(refusal))
			revision.Name = fmt.Sprint("shop.revision.", len(refusal))
			services := map[string]any{"shop_web": w.specWith("shop_web", setting)}
			revision.Data, _ = json.Marshal(map[string]any{"Services": services})
			w.want(errorOf(w.CreateConfig(w.anna, revision)), refusal)
		})
	}
}

// The next deploy of the service would take the new version by its name.
func TestOperatorMakesNoVersionForAServiceOutsideTheFence(t *testing.T) {
	w := newTwoStacks(t)
	config := swarm.ConfigSpec{Data: []byte("script")}
	config.Annotations = swarm.Annotations{Name: "shop_script", Labels: inStack("shop")}
	id, err := w.CreateConfig(w.root, config)
	w.want(err, "")

	script := onContainer(fmt.Sprintf(`"Configs":[{"ConfigID":%q,"ConfigName":"shop_script","File":{"Name":"c"}}]`, id))
	redeployConfig := func(data string) error {
		old, _ := w.store.Snapshot().ConfigByName(config.Name)
		config.Data = []byte(data)
		return w.UpdateConfig(w.anna, old.ID, old.Version.Index, config)
	}
	redeploySecret := func(data string) error {
		old, _ := w.store.Snapshot().SecretByName("shop_own")
		spec := swarm.SecretSpec{Annotations: old.Spec.Annotations, Data: []byte(data)}
		return w.UpdateSecret(w.anna, old.ID, old.Version.Index, spec)
	}

	w.want(w.deploy(w.root, "shop_agent", script, mountingSecret("shop_own")), "")
	w.want(redeployConfig("second"), "")
	w.want(redeploySecret("second"), "")

	w.want(w.deploy(w.root, "shop_agent", script, mountingSecret("shop_own"), bindMount), "")
	w.want(redeployConfig("third"), "bind mount")
	w.want(redeploySecret("third"), "bind mount")
}

// Otherwise the refusals would spell out the digest of another stack's image, digit by digit.
func TestTheStartOfAnIDIsRefusedWhateverItMatches(t *testing.T) {
	w, _ := newPushSwarm(t)
	id := w.push(t, "bank/web:1", "private")
	for _, image := range []string{id[:13], id[7:13], "sha256:000000", "000000"} {
		w.want(w.deploy(w.anna, "shop_web", withImage(image)), "the start of an image's ID")
	}
}
