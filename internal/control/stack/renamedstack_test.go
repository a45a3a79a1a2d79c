package stack_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

func readingVolume(name string) string {
	return onContainer(fmt.Sprintf(`"Mounts":[{"Type":"volume","Target":"/r","Source":%q,"ReadOnly":true}]`, name))
}

func TestTheOldNamesOperatorCannotMountARenamedStacksVolume(t *testing.T) {
	const refusal = "another stack writes to"
	for name, c := range map[string]struct {
		othersMount       string
		isProtected, runs bool
		want              string
	}{
		"renamed":                  {withVolume("shop_data", ""), true, false, refusal},
		"a protected reader":       {readingVolume("shop_data"), true, false, ""},
		"renamed, and unprotected": {withVolume("shop_data", ""), false, false, refusal},
		"an unprotected reader":    {readingVolume("shop_data"), false, false, ""},
		"shared, and unprotected":  {withVolume("shop_data", ""), false, true, ""},
		"both stacks use it still": {withVolume("shop_data", ""), true, true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPolicySwarm(t)
			owners := []string{"stack shop", "stack store"}
			w.put(store.Create(&cluster.Volume{ID: "d", Name: "shop_data", Owners: owners}))
			if c.runs {
				w.want(w.deploy(w.anna, "shop_db", withVolume("shop_data", "")), "")
			}
			w.want(w.deploy(w.root, "store_db", c.othersMount), "")
			w.put(store.Create(&cluster.Stack{ID: "store", IsProtected: c.isProtected}))

			w.want(w.deploy(w.anna, "shop_peek", readingVolume("shop_data")), c.want)
		})
	}
}

func TestAnOperatorDeploysOnlyAVolumeThatTheStackStillShares(t *testing.T) {
	for want, runs := range map[string]bool{"": true, "another stack writes to": false} {
		w := newEdgeSwarm(t)
		w.put(store.Create(&cluster.Volume{ID: "d", Name: "shop_data", Owners: []string{"stack shop", "stack store"}}))
		if runs {
			w.want(w.deploy(w.anna, "shop_db", withVolume("shop_data", "")), "")
		}
		w.want(w.deploy(w.root, "store_db", withVolume("shop_data", "")), "")

		// They replace shop_db, and must not count as each other's proof that the stack uses the volume.
		_, err := w.SubmitStack(w.anna, "shop", stackOf(
			shoalapi.SubmittedService{Spec: w.specWith("shop_a", readingVolume("shop_data"))},
			shoalapi.SubmittedService{Spec: w.specWith("shop_b", readingVolume("shop_data"))},
		))
		w.want(err, want)
	}
}

func TestARenameSaysThatThePolicyStaysBehind(t *testing.T) {
	for name, c := range map[string]struct {
		policies []string
		mount    string
		runs     bool
		want     string
	}{
		"no policy for the new name": {policies: []string{`"Egress":"none"`}, want: "policy shop* does not cover"},
		"a wider one": {
			policies: []string{`"Egress":"none"`, `"Stacks":"store","Egress":"public"`},
			want:     "policy shop* does not cover",
		},
		"an equal one":          {policies: []string{`"Egress":"none"`, `"Stacks":"store","Egress":"none"`}},
		"none for the old name": {},
		"a reader":              {policies: []string{`"Egress":"none"`}, mount: readingVolume("shop_data")},
		"the old stack runs on": {policies: []string{`"Egress":"none"`}, runs: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newEdgeSwarm(t)
			w.put(store.Create(&cluster.Volume{ID: "d", Name: "shop_data", Owners: []string{"stack shop"}}))
			if c.runs {
				w.want(w.deploy(w.root, "shop_db", readingVolume("shop_data")), "")
			}
			for _, settings := range c.policies {
				w.want(w.setPolicy(settings), "")
			}

			db := w.specWith("store_db", cmp.Or(c.mount, withVolume("shop_data", "")))
			for _, want := range []string{c.want, ""} { // only the first deploy takes the volume
				out, err := w.SubmitStack(w.root, "store", stackOf(shoalapi.SubmittedService{Spec: db}))
				w.want(err, "")

				got := fmt.Sprint(lossesOf(out.Findings))
				if (len(lossesOf(out.Findings)) > 0) != (want != "") || !strings.Contains(got, want) {
					t.Errorf("got the losses %s, want %q", got, want)
				}
				n := strings.Count(fmt.Sprint(warningsOf(out.Findings)), "does not cover")
				if n != len(lossesOf(out.Findings)) {
					t.Errorf("got the warnings %q, want one for each loss", warningsOf(out.Findings))
				}
			}
		})
	}
}

func TestDockersClientHearsThatThePolicyStaysBehind(t *testing.T) {
	w := newEdgeSwarm(t)
	w.put(store.Create(&cluster.Volume{ID: "d", Name: "shop_data", Owners: []string{"stack shop"}}))
	w.want(w.setPolicy(`"Egress":"none"`), "")

	db := w.specWith("store_db", withVolume("shop_data", ""))
	out, err := w.Control.CreateService(w.root, db, control.UpdateOptions{})
	if err != nil || !strings.Contains(fmt.Sprint(out.Warnings), "policy shop* does not cover") {
		t.Errorf("got %v and the warnings %q, want one on the policy", err, out.Warnings)
	}
}

const noReplicas = `"Mode":{"Replicated":{"Replicas":0}}`

// newStoppedShop returns a swarm in which shop_db is stopped, and store_db writes to its volume. It has begun to do so
// after the stop if isTakenOver is true, and else before.
func newStoppedShop(t *testing.T, isTakenOver bool) *twoStacks {
	w, data := newEdgeSwarm(t), withVolume("shop_data", "")
	w.put(store.Create(&cluster.Volume{ID: "d", Name: "shop_data", Owners: []string{"stack shop", "stack store"}}))
	w.want(w.deploy(w.anna, "shop_db", data), "")
	if !isTakenOver {
		w.want(w.deploy(w.root, "store_db", data), "")
	}

	w.want(w.deploy(w.anna, "shop_db", data, noReplicas), "")
	if isTakenOver {
		w.want(w.deploy(w.root, "store_db", data), "")
	}
	w.put(store.Create(&cluster.Stack{ID: "store", IsProtected: true}))
	return w
}

func TestAStoppedStacksOperatorCannotReachAVolumeThatWasTakenOver(t *testing.T) {
	const refusal = "another stack writes to"
	w, data := newStoppedShop(t, true), withVolume("shop_data", "")

	w.want(w.deploy(w.anna, "shop_db", data), refusal)
	w.want(w.deploy(w.anna, "shop_db", readingVolume("shop_data")), refusal)
	w.want(w.deploy(w.anna, "shop_db", data, noReplicas, label("renews", "the stop")), refusal)
	w.want(w.deploy(w.anna, "shop_peek", readingVolume("shop_data")), refusal)

	peek := stackOf(shoalapi.SubmittedService{Spec: w.specWith("shop_peek", readingVolume("shop_data"))})
	peek.Prune = true
	w.want(errorOf(w.SubmitStack(w.anna, "shop", peek)), refusal)

	w.want(w.deploy(w.anna, "shop_db", withVolume("shop_new", "")), "")
}

func TestAStoppedStackDoesNotStartOnAVolumeThatWasTakenOver(t *testing.T) {
	const refusal = "shop_db would write to volume shop_data beside store_db"
	w, data := newStoppedShop(t, true), withVolume("shop_data", "")
	db := stackOf(shoalapi.SubmittedService{Spec: w.specWith("shop_db", data)})

	w.wantOutcome(refusal, func() error { return w.deploy(w.root, "shop_db", data) })
	w.wantOutcome(refusal, func() error { return errorOf(w.SubmitStack(w.root, "shop", db)) })

	db.Allow = []string{shoalapi.AllowData}
	w.want(errorOf(w.SubmitStack(w.root, "shop", db)), "")
}

func TestAStackThatSharesAVolumeStartsAgainWithAWarning(t *testing.T) {
	w := newStoppedShop(t, false)
	old, _ := w.store.Snapshot().ServiceByName("shop_db")
	db := w.specWith("shop_db", withVolume("shop_data", ""))

	warnings, err := w.Control.UpdateService(w.anna, "shop_db", old.Version.Index, db, control.UpdateOptions{})
	if err != nil || !strings.Contains(fmt.Sprint(warnings), "would write to volume shop_data beside") {
		t.Errorf("got %v and the warnings %q, want one on the other writer", err, warnings)
	}
}
