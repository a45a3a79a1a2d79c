package routes

import (
	"fmt"
	"strings"
	"testing"
)

func TestRoutesCopyALoadBalancerWithinALimit(t *testing.T) {
	for _, setting := range []string{"healthcheck.path=/", "healthcheck.headers.a=", "sticky.cookie.path=/"} {
		service := "a .services.s.loadbalancer." + setting + strings.Repeat("x", 100_000)
		if strings.Contains(setting, "headers") {
			service += " .services.s.loadbalancer.healthcheck.path=/"
		}
		for i := range 200 {
			service += fmt.Sprintf(" .routers.r%d.rule=Path(`/%[1]d`)", i)
		}

		snap := snapshotWith(t, []string{service})
		if size := MeasureStack(snap, ""); size < maxCopiedBytes/2 || size > 2*maxCopiedBytes {
			t.Errorf("%s: the routes have %d bytes, want about %d", setting, size, maxCopiedBytes)
		}
		if last := Build(snap)[199]; !last.Route.Blocked || !strings.Contains(last.Problem, "exceed 1 MiB") {
			t.Errorf("%s: the last route has the problem %.200q, want it blocked", setting, last.Problem)
		}
	}
}

func TestOnlyTheLargestStacksLoseTheirRoutes(t *testing.T) {
	for limit, want := range map[int]string{11: "", 10: "a1a2", 5: "a1a2", 4: "a1b1a2"} {
		services := []resolvedService{
			{"a1", "a", Table{{}}, 3}, {"b1", "b", Table{{}}, 4}, {"a2", "a", Table{{}}, 3}, {"c1", "c", Table{{}}, 1},
		}

		told, lost := "", ""
		for _, e := range leaveOutLargest(services, limit) {
			told += e.Service
		}
		for _, s := range services {
			if s.entries == nil {
				lost += s.name
			}
		}

		if told != want || lost != want {
			t.Errorf("limit %d: %q lose their routes and %q are told, want %q", limit, lost, told, want)
		}
	}
}
