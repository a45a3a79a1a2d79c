package control_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestAnAdminsBuildRemembersOperatorsInputs(t *testing.T) {
	const tag = "swarm.alt/shop/base:1"
	const changed = "variables that may have changed meanwhile"
	current := new(uint64(7))
	base := cluster.Unaccepted{{VariableID: cluster.VariableID{File: cluster.DotEnv, Name: "BASE"}, By: "anna"}}
	for name, tt := range map[string]struct {
		unaccepted   cluster.Unaccepted
		tag          string
		read         *uint64
		want         string
		isRestricted bool
	}{
		"no input":                   {read: current},
		"a variable":                 {unaccepted: base, read: current, want: "variable BASE", isRestricted: true},
		"a removal during the build": {read: new(uint64(6)), want: changed, isRestricted: true},
		"no number":                  {want: changed},
		"a pushed tag":               {tag: tag, read: current, want: "image " + tag},
	} {
		t.Run(name, func(t *testing.T) {
			w := newImageSwarm(t)

			record := &cluster.Variables{Stack: "shop", Unaccepted: tt.unaccepted, KnowsAuthors: true}
			record.Number = 7
			w.put(store.Create(record))
			w.put(store.Create(&cluster.Account{ID: "anna", Grants: []cluster.Grant{"operator:shop"}}))
			if tt.tag != "" {
				pushed := w.makeFor("base", "shop")
				pushed.Names = []string{tt.tag}
				w.want(errorOf(w.AddImage(w.anna, pushed)), "")
			}

			if got := w.RestrictsBuild("shop", tt.read); got != tt.isRestricted {
				t.Errorf("got a restricted build: %t, want %t", got, tt.isRestricted)
			}

			build := w.makeFor("web", "shop")
			build.Builder, build.VariablesNumber = "node1id", tt.read
			img, err := w.AddImage(w.root, build)
			if err != nil {
				t.Fatal(err)
			}

			if tt.isRestricted {
				tt.want = "the operators' build cache and " + tt.want
			}

			got, isClean := "", tt.want == ""
			if img.BuiltWith != nil {
				got = img.BuiltWith.Names
			}
			if got != tt.want || img.WrittenBy.IsAdmin != isClean || img.HasSource(build.Source) != isClean {
				t.Errorf("got the inputs %q, the author %+v and the sources %q, want the inputs %q",
					got, img.WrittenBy, img.Sources, tt.want)
			}
		})
	}
}
