package control_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

func TestFenceAroundABuildsOptions(t *testing.T) {
	w := newTwoStacks(t)
	for options, refusal := range map[string]string{
		`"Target":"a","Args":{"A":"1","BUILDKIT_INLINE_CACHE":"1"},"Labels":{"a":"b"},"Network":"none"`: "",
		`"Secrets":{"a":"YQ=="},"Logins":{"a":{"password":"a"}},"Hosts":["a:1"],"NoCache":true`:         "",

		`"Ulimits":[{"Name":"nofile"}]`:            "",
		`"Ulimits":[{"Name":"rtprio"}]`:            `the ulimit "rtprio"`,
		`"Network":"host"`:                         `the network "host"`,
		`"Remote":"https://corp.example/a.git"`:    "a context at a URL",
		`"CacheFrom":["bank/web"]`:                 `cache_from "bank/web"`,
		`"Args":{"BUILDKIT_CACHE_MOUNT_NS":"a"}`:   "BUILDKIT_CACHE_MOUNT_NS",
		`"Args":{"BUILDKIT_SANDBOX_HOSTNAME":"a"}`: "BUILDKIT_SANDBOX_HOSTNAME",
		`"Args":{"BUILDKIT_ATTEST_SBOM":"a"}`:      "BUILDKIT_ATTEST_SBOM",
		`"Platform":"linux/arm64"`:                 "the setting Build.Platform",
	} {
		var b shoalapi.Build
		w.want(json.Unmarshal([]byte("{"+options+"}"), &b), "")

		isFenced, err := w.CheckBuild(w.anna, "shop", &b)
		w.want(err, refusal)
		isAdminFenced, err := w.CheckBuild(w.root, "shop", &b)
		w.want(err, "")
		if !isFenced || isAdminFenced {
			t.Errorf("%s: fenced for an operator: %t, for an admin: %t", options, isFenced, isAdminFenced)
		}
	}

	w.want(errorOf(w.CheckBuild(w.anna, "bank", &shoalapi.Build{})), "operator:bank")
	w.want(errorOf(w.CheckBuild(w.anna, "", &shoalapi.Build{})), "the admin role")
	w.want(w.CheckFiles(w.anna, "bank"), "operator:bank")
	w.want(w.CheckFiles(w.anna, "shop"), "")
}

func TestAnOperatorBuildsOnTheChosenNodeAlone(t *testing.T) {
	w := newImageSwarm(t)
	describe := func(id string, change func(*cluster.Node)) {
		n, _ := store.Get[*cluster.Node](w.store.Snapshot(), id)
		n = n.Clone().(*cluster.Node)
		n.Description.Platform = swarm.Platform{OS: "linux", Architecture: "x86_64"}
		change(n)
		w.put(store.PutBoth(n))
	}
	wantBuilders := func(ctx context.Context, want string) {
		t.Helper()
		builders, err := w.Builders(ctx, "shop", nil)
		w.want(err, "")
		if got := fmt.Sprint(builders.Nodes["linux/amd64"]); got != want {
			t.Errorf("got the builders %s, want %s", got, want)
		}
	}

	describe("node1id", func(*cluster.Node) {})
	describe("node2id", func(*cluster.Node) {})
	wantBuilders(w.root, "[{node2id node2} {node1id node1}]")
	wantBuilders(w.anna, "[{node2id node2}]")
	w.want(errorOf(w.Builders(w.anna, "bank", nil)), "operator:bank")

	w.want(w.AllowBuilder(w.anna, "node1id", "shop", "web"), "not the builder that the manager has chosen")
	w.want(w.AllowBuilder(w.anna, "node2id", "bank", "web"), "operator:bank")
	w.want(w.AllowBuilder(w.root, "node1id", "bank", "web"), "")
	w.want(w.AllowBuilder(w.anna, "node2id", "shop", "web"), "")

	entries, err := w.Activity(w.root, cluster.AuditQuery{Limit: 2})
	w.want(err, "")
	for i, want := range []string{"anna build swarm.alt/shop/web on node2", "root build swarm.alt/bank/web on node1"} {
		if e := entries[i]; strings.Join([]string{e.Who, e.Action, e.Name, e.Detail}, " ") != want {
			t.Errorf("got the entry %+v, want %s", e, want)
		}
	}

	describe("node2id", func(n *cluster.Node) { n.DiskFull = 95 })
	wantBuilders(w.anna, "[{node1id node1}]")

	// Among equals, the node with the stack's cache.
	describe("node2id", func(n *cluster.Node) { n.DiskFull = 0 })
	third, _ := store.Get[*cluster.Node](w.store.Snapshot(), "node2id")
	third = third.Clone().(*cluster.Node)
	third.ID, third.Description.Hostname = "node3id", "node3"
	w.put(store.Create(third))
	w.put(store.Create(&cluster.Image{ID: "sha256:1", Stack: "shop", Builder: "node3id"}))
	wantBuilders(w.anna, "[{node3id node3}]")
}

// makeFor puts an image on node1 that was built for these stacks, and returns the request that adds it to the first.
func (w *imageSwarm) makeFor(content string, stacks ...string) shoalapi.AddImage {
	id := w.build("node1id", content, content, "amd64")
	w.stored["node1id "+id].MadeFor = stacks
	return shoalapi.AddImage{
		Names:  []string{cluster.StackImageName(stacks[0], "web")},
		Stack:  stacks[0],
		Source: "source of " + content,
		Parts:  []shoalapi.AddImagePart{{Digest: id}},
	}
}

func TestAnOperatorAddsOnlyWhatTheStackHasMade(t *testing.T) {
	w := newImageSwarm(t)
	own, banks := w.makeFor("own", "shop"), w.makeFor("bank's", "bank")

	for _, name := range []string{"nginx", "shop/web:1", "swarm.alt/bank/web", "swarm.alt/shop", "swarm.alt/shop2/a"} {
		named := own
		named.Names = []string{"swarm.alt/shop/web", name}
		w.want(errorOf(w.AddImage(w.anna, named)), "does not start with swarm.alt/shop/")
	}
	w.want(errorOf(w.AddImage(w.anna, banks)), "operator:bank")

	// Another's image reads as absent, alone or as a part.
	for _, parts := range [][]shoalapi.AddImagePart{banks.Parts, {own.Parts[0], banks.Parts[0]}} {
		taken := own
		taken.Parts = parts
		if _, err := w.AddImage(w.anna, taken); !errdefs.IsNotFound(err) {
			t.Errorf("got %v for the parts %v, want NotFound", err, parts)
		}
	}

	own.Names = []string{"swarm.alt/shop/web:1"}
	added, err := w.AddImage(w.anna, own)
	w.want(err, "")
	w.want(w.deploy(w.anna, "shop_web", withImage(added.Reference)), "")

	next := w.makeFor("next", "shop")
	next.Names = own.Names
	w.want(errorOf(w.AddImage(w.anna, next)), "")
	w.wantTag("swarm.alt/shop/web:1", next.Parts[0].Digest)

	// A stack whose repository has another name.
	upper := roles.WithPerson(t.Context(), roles.Person{Name: "ben", Grants: []cluster.Grant{"operator:Shop"}})
	w.want(errorOf(w.AddImage(upper, w.makeFor("upper", "Shop"))), "")
}

func TestAnImageOfTwoStacksTellsAnOperatorNothingOfTheOther(t *testing.T) {
	w := newImageSwarm(t)
	banks, shops := w.makeFor("same", "bank", "shop"), w.makeFor("same", "shop", "bank")
	banks.Source, shops.Source = "bank's source", "next"
	w.want(errorOf(w.AddImage(w.root, banks)), "")
	w.want(errorOf(w.AddImage(w.root, w.makeFor("bank's own", "bank"))), "")
	w.want(w.deploy(w.root, "bank_web", withImage("swarm.alt/bank/web@"+banks.Parts[0].Digest)), "")

	added, err := w.AddImage(w.anna, shops)
	w.want(err, "")
	for stack, count := range map[string]int{"": 1, "shop": 1, "bank": 0} {
		listed, err := w.SwarmImages(w.anna, stack)
		w.want(err, "")
		shown, _ := json.Marshal([]any{added, listed})
		if len(listed) != count || strings.Contains(string(shown), "bank") || strings.Contains(string(shown), "node1") {
			t.Errorf("the images of %q: got %s, want %d without bank and nodes", stack, shown, count)
		}
	}

	w.want(w.deploy(w.anna, "shop_web", withImage(added.Reference)), "")
	if own, _ := w.SwarmImages(w.anna, "shop"); fmt.Sprint(own[0].Users) != "[shop_web]" {
		t.Errorf("got the users %q, want shop_web alone", own[0].Users)
	}

	// Only the stack's operators take its word for a Source.
	own, _ := w.SwarmImages(w.anna, "shop")
	stored, _ := store.Get[*cluster.Image](w.store.Snapshot(), added.ID)
	if !own[0].HasSource("next") || stored.HasSource("next") || stored.Stack != "bank" {
		t.Errorf("the operator sees the sources %q of the record %+v", own[0].Sources, stored)
	}
}

func TestARefusalDoesNotTellTheDigestOfAnotherStacksTag(t *testing.T) {
	w := newImageSwarm(t)
	banks := w.makeFor("bank's", "bank")
	banks.Names = []string{"swarm.alt/bank/web:1"}
	w.want(errorOf(w.AddImage(w.root, banks)), "")

	err := w.deploy(w.anna, "shop_web", withImage("swarm.alt/bank/web:1"))
	if err == nil || strings.Contains(err.Error(), "sha256") {
		t.Errorf("got %v, want a refusal without a digest", err)
	}
}
