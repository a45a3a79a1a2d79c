package routes

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestBuildAroundAgreesWithBuild(t *testing.T) {
	hosts := rapid.SampledFrom([]string{
		"a.test", "A.Test.", "\uff41.test", "b.test", "*.a.test", "bücher.test", "xn--bcher-kva.test",
		"::1", "0:0:0:0:0:0:0:1",
	})
	forms := rapid.SampledFrom([]string{
		"shoal.http=HOST", "shoal.http=http://HOST=81", ".routers.r.rule=Host(`HOST`)", ".routers.q.rule=Host(`HOST`)",
		`.routers.r.rule=Host("\x61.test") .routers.r.tls=true`, ".routers.r.rule=Path(`/`)",
		".routers.r.rule=Path(`/`) .routers.r.tls.domains[0].main=HOST",
		".routers.r.rule=Host(`HOST`) .routers.r.middlewares=m", ".routers.r.rule=Host(`HOST`) .routers.r.service=m",
		".routers.r.rule=Host(`HOST`) .routers.r.entrypoints=unknown", ".middlewares.m.plugin.x=1",
		".middlewares.m.addprefix.prefix=/a", ".middlewares.m.addprefix.prefix=/b",
		".services.m.loadbalancer.server.port=81",
	})
	label := rapid.Custom(func(t *rapid.T) string {
		return strings.ReplaceAll(forms.Draw(t, "form"), "HOST", hosts.Draw(t, "host"))
	})

	entriesOf := func(table Table, svc *cluster.Service) (entries []string) {
		for _, e := range table {
			if e.Service == svc.Spec.Name {
				entries = append(entries, fmt.Sprint(e.Route.Name, describe(e), e.Rivals, table.MayHaveLostTLS(e)))
			}
		}
		return entries
	}

	rapid.Check(t, func(rt *rapid.T) {
		var services []string
		for i, labels := range rapid.SliceOfN(rapid.SliceOfN(label, 1, 2), 2, 10).Draw(rt, "services") {
			services = append(services, fmt.Sprint("s", i, " ", strings.Join(labels, " ")))
		}

		snap := snapshotWith(t, services)
		whole := Build(snap)
		for svc := range store.List[*cluster.Service](snap) {
			if got, want := entriesOf(BuildAround(snap, svc), svc), entriesOf(whole, svc); !slices.Equal(got, want) {
				rt.Fatalf("%s has the entries %q, want %q", svc.ID, got, want)
			}
		}
	})
}
