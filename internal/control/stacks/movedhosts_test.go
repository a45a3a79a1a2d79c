package stacks_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// routedTo returns the stack "next" with one service of another program.
func routedTo(address string, options ...specOption) shoalapi.Submission {
	web := part("web", 1, append(options, labeled("shoal.http", address), labeled(cluster.LabelStack, "next"))...)
	web.Spec.Name, web.Spec.TaskTemplate.ContainerSpec.Image = "next_web", "other:1"
	return stackOf(web)
}

func TestAHostNameThatMovesToAnotherStackOpensNothingUnsaid(t *testing.T) {
	const site = "a.test=80"
	office := []specOption{
		labeled("traefik.enable", "true"),
		labeled("traefik.http.routers.r.rule", "Host(`a.test`)"),
		labeled("traefik.http.routers.r.middlewares", "office"),
		labeled("traefik.http.middlewares.office.ipallowlist.sourcerange", "10.9.0.0/16"),
		labeled("traefik.http.services.r.loadbalancer.server.port", "80"),
	}
	guard := func(r stackRig) { r.submit(part("web", 1, office...)) }
	maintain := func(r stackRig) {
		r.submit(part("web", 1, labeled("shoal.http", site)))
		r.write(store.Create(&cluster.Maintenance{ID: "s", IsOn: true}))
	}
	stay := func(stackRig) {}
	down := func(r stackRig) { r.takeDown(r.Context()) }
	dropRoute := func(r stackRig) { r.submit(part("web", 1)) }

	for name, c := range map[string]struct {
		close, leave func(stackRig)
		next         shoalapi.Submission
		want         string
	}{
		"a check, side by side":        {guard, stay, routedTo(site), "IP allowlist office of s_web keeps out"},
		"a check, after down":          {guard, down, routedTo(site), "IP allowlist office of s_web kept out"},
		"a check, after a deploy":      {guard, dropRoute, routedTo(site), "IP allowlist office of s_web kept out"},
		"a maintenance, side by side":  {maintain, stay, routedTo(site), "maintenance of s_web"},
		"a maintenance, after down":    {maintain, down, routedTo(site), "maintenance of s_web"},
		"a maintenance, after deploy":  {maintain, dropRoute, routedTo(site), "maintenance of s_web"},
		"another name":                 {guard, down, routedTo("b.a.test=80"), ""},
		"another name, in maintenance": {maintain, down, routedTo("b.a.test=80"), ""},
		"the same check":               {guard, down, routedTo("b.test=80", office...), ""},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				c.close(r)
				c.leave(r)

				// The second deploy is of an unchanged file.
				for _, want := range []string{c.want, ""} {
					out, err := r.stacks.SubmitStack(r.Context(), "next", c.next)
					if err != nil {
						r.Fatal(err)
					}
					if !strings.Contains(fmt.Sprint(lossesOf(out.Findings)), want) || (want == "" &&
						len(lossesOf(out.Findings)) > 0) {
						r.Errorf("got the losses %+v, want %q", lossesOf(out.Findings), want)
					}
					r.lead()
				}
			})
		})
	}
}
